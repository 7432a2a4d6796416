package health

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// Each change of a healthy cluster causes exactly these findings about risks and addresses.
func TestWhatToDo_Risks(t *testing.T) {
	handshake := func(peer uint64) Risk { return Risk{Kind: PeerHandshake, Peer: peer} }
	for name, tt := range map[string]struct {
		change func(r []Record)
		want   []string
	}{
		"healthy":                   {func([]Record) {}, nil},
		"lower quota with room":     {func(r []Record) { r[1].Facts.Quota = 200 }, nil},
		"lower quota, almost used":  {func(r []Record) { r[1].Facts.Quota = 110 }, []string{"member-quota-low m2"}},
		"no backups":                {func(r []Record) { r[1].Facts.Backup = nil }, []string{"backups-at-risk m2"}},
		"replica without backups":   {func(r []Record) { r[1].Facts.Backup, r[1].Replica, r[1].Learner = nil, true, true }, nil},
		"witness without backups":   {func(r []Record) { r[1].Facts.Backup, r[1].Witness = nil, true }, nil},
		"only brief facts":          {func(r []Record) { r[1].Facts.Backup, r[1].Facts.Version = nil, "" }, nil},
		"backups without their key": {func(r []Record) { r[1].Facts.Settings["backup-recipients"] = "[]" }, []string{"backups-at-risk m2"}},
		"kind of a later version":   {func(r []Record) { r[1].Facts.Risks = []Risk{{Kind: "new"}} }, nil},
		"one bad certificate": {func(r []Record) {
			r[0].Facts.Risks, r[1].Facts.Risks = []Risk{handshake(2)}, []Risk{{Kind: PeerCertificate}, handshake(1), handshake(3)}
		}, []string{"certificate-rejected m2"}},
		"two failing handshakes": {func(r []Record) { r[1].Facts.Risks = []Risk{handshake(1), handshake(3)} }, []string{"certificate-rejected m2"}},
		"moved, with a quorum":   {func(r []Record) { r[0].Facts.MovedTo = []string{"http://10.0.0.9:2380"} }, nil},
		"all have moved": {func(r []Record) {
			r[0].Facts.MovedTo = []string{"http://10.0.0.9:2380"}
			r[1].Answers, r[1].Facts, r[2].Answers, r[2].Facts = false, nil, false, nil
		}, []string{"addresses-changed The"}},
	} {
		var records []Record
		for i, name := range []string{"m1", "m2", "m3"} {
			records = append(records, Record{ID: uint64(i + 1), Name: name, Answers: true, Facts: &Facts{
				Version: "1", Total: 100, Quota: 1000, Backup: &LastBackup{}, Settings: map[string]string{"backup-recipients": "[age1a]"},
			}})
		}
		tt.change(records)
		c := Cluster{Member: 1, Leader: 1}
		c.SetMembers(records)
		c.Judge(time.Now())
		var got []string
		for _, one := range c.Todo {
			if strings.Contains(one.Text, "The cause: ") || one.ID == "addresses-changed" || one.ID == "no-quorum" {
				got = append(got, one.ID+" "+strings.Fields(one.Title)[0])
			}
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
