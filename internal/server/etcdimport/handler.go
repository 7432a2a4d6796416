package etcdimport

import (
	"encoding/json"
	"errors"
	"net/http"

	"github.com/kvorum/kvorum/internal/server/takeover"
)

// servePeer responds to the other swapped members. A joining etcd member gets no list, which may be out of date: it
// would ignore the status code and use that list, instead of asking the next member.
func (s *swap) servePeer(w http.ResponseWriter, r *http.Request) {
	swapped := r.UserAgent() == surveyAgent
	ours := swapped && r.Header.Get(clusterHeader) == hex(s.source.log.Cluster)
	switch {
	case swapped && r.URL.Path == membersPath:
		s.serveReport(w)
	case ours && r.URL.Path == hashPath:
		s.serveHash(w, r)
	case ours && r.URL.Path == entriesPath:
		s.source.serveEntries(w, r)
	case ours && r.URL.Path == databasePath:
		s.source.serveDatabase(w, r)
	default:
		http.Error(w, "this member is replacing etcd", http.StatusServiceUnavailable)
	}
}

func (s *swap) serveReport(w http.ResponseWriter) {
	report, reportErr := json.Marshal(s.report.Load())
	members, membersErr := json.Marshal(s.source.members.list())
	if err := errors.Join(reportErr, membersErr); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set(clusterHeader, hex(s.source.log.Cluster))
	w.Header().Set(takeover.ReportHeader, string(report))
	w.WriteHeader(http.StatusServiceUnavailable)
	_, _ = w.Write(members) // fails only if the client is gone
}

// serveHash responds with a hash of the rehearsal. The first request makes the member rehearse, if it has not yet.
func (s *swap) serveHash(w http.ResponseWriter, r *http.Request) {
	var want keyHash
	if !decodeRequest(w, r, &want) {
		return
	}
	s.hashWanted.Store(true)
	own := s.rehearsal.Load()
	refuse := func(text string, code int) {
		// The caller never repeats a refused comparison. But if an adoption fails, this member converts its keys again, and may
		// be the only one that can confirm those of the caller.
		if s.adopting.Load() || s.rehearsal.Load() != own {
			text, code = phaseConverting.String(), http.StatusServiceUnavailable
		}
		http.Error(w, text, code)
	}
	switch {
	case s.report.Load().Fenced, own != nil && isClosed(own.done):
		refuse("this member has no converted keys to compare", http.StatusGone)
	case own == nil || !isClosed(own.converted):
		http.Error(w, phaseConverting.String(), http.StatusServiceUnavailable)
	default:
		h, err := own.hash(r.Context(), want)
		if err != nil {
			refuse(err.Error(), http.StatusBadRequest)
			return
		}
		_ = json.NewEncoder(w).Encode(h) // fails only if the client is gone
	}
}
