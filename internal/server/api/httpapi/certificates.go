package httpapi

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/certificate"
)

// callCertificates asks another member for the certificates of its clients. Request: empty. Response: a JSON array of
// certificate.InUse.
const callCertificates = "client-certificates"

// The facts and the metrics are read every few seconds, and a whole fleet may expire on one day. So they contain only
// the first users, from a list that may be a little old.
const (
	dueUsersMax = 20
	dueAge      = 5 * time.Second
)

func (mon *monitor) dueCertificates() []certificate.InUse {
	return certificate.Due(mon.options.ClientCertificates(dueAge), time.Now(), dueUsersMax)
}

func (mon *monitor) measureCertificates(yield func(float64, ...string)) {
	for _, c := range mon.dueCertificates() {
		yield(float64(c.Expires.Unix()), c.User)
	}
}

func (mon *monitor) handleCertificates(context.Context, []byte) ([]byte, error) {
	return json.Marshal(mon.options.ClientCertificates(0))
}

// certificates returns the certificates of the clients of all members.
func (mon *monitor) certificates(r *request) (*apiclient.Certificates, error) {
	lists, missing := [][]certificate.InUse{mon.options.ClientCertificates(0)}, []string{}
	for id, other := range mon.callOthers(r.ctx, callCertificates, nil, func(m state.Member) bool { return !m.Witness }) {
		var theirs []certificate.InUse
		if other.err != nil || json.Unmarshal(other.body, &theirs) != nil {
			missing = append(missing, mon.memberName(id))
		}
		lists = append(lists, theirs)
	}
	slices.Sort(missing)
	return &apiclient.Certificates{Certificates: certificate.Merge(lists...), Missing: missing}, nil
}
