package v2

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lists"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// member is a member as JSON. Its lists are never null.
type member struct {
	ID         string   `json:"id"`
	Name       string   `json:"name"`
	PeerURLs   []string `json:"peerURLs"`
	ClientURLs []string `json:"clientURLs"`
}

func shown(m state.Member) member {
	list := func(urls []string) []string { return append([]string{}, urls...) }
	return member{ID: fmt.Sprintf("%x", uint64(m.ID)), Name: m.Name, PeerURLs: list(m.PeerURLs), ClientURLs: list(m.ClientURLs)}
}

// serveMembers serves /v2/members/rest.
func (h *Handler) serveMembers(w http.ResponseWriter, r *http.Request, rest string) {
	if !allow(w, r, http.MethodGet, http.MethodPost, http.MethodDelete, http.MethodPut) {
		return
	}
	if r.Method != http.MethodGet {
		var ok bool
		if r, ok = h.identifyRoot(w, r); !ok {
			return
		}
	}
	h.clusterHeader(w.Header())
	switch r.Method {
	case http.MethodGet:
		h.showMembers(w, rest)
	case http.MethodPost:
		h.addMember(w, r)
	default:
		if rest == "" {
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		h.changeMember(w, r, rest)
	}
}

func (h *Handler) showMembers(w http.ResponseWriter, which string) {
	view := h.backend.View()
	switch which {
	case "":
		list := struct {
			Members []member `json:"members"`
		}{Members: []member{}}
		for _, m := range view.Members() {
			list.Members = append(list.Members, shown(m))
		}
		writeJSON(w, http.StatusOK, list)
	case "leader":
		leader, ok := view.Member(h.gate.Status().Leader)
		if !ok {
			writeMessage(w, http.StatusServiceUnavailable, "During election")
			return
		}
		writeJSON(w, http.StatusOK, shown(leader))
	default:
		writeMessage(w, http.StatusNotFound, "Not found")
	}
}

func (h *Handler) addMember(w http.ResponseWriter, r *http.Request) {
	urls, ok := readPeerURLs(w, r)
	if !ok {
		return
	}
	add := &pb.MemberAddRequest{PeerURLs: urls}
	noteRequest(r.Context(), add)
	added, err := h.options.Members.MemberAdd(r.Context(), add)
	if err != nil {
		h.memberRefused(w, err, 0, "")
		return
	}
	writeJSON(w, http.StatusCreated, shown(state.Member{ID: state.MemberID(added.Member.ID), PeerURLs: added.Member.PeerURLs}))
}

// changeMember changes the URLs of a member or removes it. It checks the syntax of the ID
// before the body, and whether the member exists after it.
func (h *Handler) changeMember(w http.ResponseWriter, r *http.Request, text string) {
	number, err := strconv.ParseUint(text, 16, 64)
	if err != nil {
		writeMessage(w, http.StatusNotFound, "No such member: "+text)
		return
	}
	if r.Method == http.MethodDelete {
		if h.backend.View().Removed(state.MemberID(number)) {
			writeMessage(w, http.StatusGone, "Member permanently removed: "+text)
			return
		}
		_, err = h.options.Members.MemberRemove(r.Context(), &pb.MemberRemoveRequest{ID: number})
	} else {
		urls, ok := readPeerURLs(w, r)
		if !ok {
			return
		}
		update := &pb.MemberUpdateRequest{ID: number, PeerURLs: urls}
		noteRequest(r.Context(), update)
		_, err = h.options.Members.MemberUpdate(r.Context(), update)
	}
	if err != nil {
		h.memberRefused(w, err, state.MemberID(number), text)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// memberRefused responds with the error of a change of the members, as far as this API has
// texts for it.
func (h *Handler) memberRefused(w http.ResponseWriter, err error, id state.MemberID, text string) {
	switch why := fault.Of(err); {
	case why == fault.PeerURLExists:
		writeMessage(w, http.StatusConflict, "membership: peerURL exists")
	case why == fault.MemberExists:
		writeMessage(w, http.StatusConflict, "membership: ID exists")
	case why == fault.MemberNotFound && !h.backend.View().Removed(id):
		writeMessage(w, http.StatusNotFound, "No such member: "+text)
	default:
		writeFailure(w, err)
	}
}

// readPeerURLs parses the body of a change of the members. If it is invalid, it answers
// the request.
func readPeerURLs(w http.ResponseWriter, r *http.Request) ([]string, bool) {
	contentType := r.Header.Get("Content-Type")
	if kind, _, ok := strings.Cut(contentType, ";"); ok {
		contentType = strings.TrimSpace(strings.ToLower(kind))
	}
	if contentType != "application/json" {
		writeMessage(w, http.StatusUnsupportedMediaType, fmt.Sprintf("Bad Content-Type %s, accept application/json", contentType))
		return nil, false
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyBytesMax))
	var asked struct {
		PeerURLs []string `json:"peerURLs"`
	}
	if err == nil && !lists.FitJSON(body, lists.ElementsMax) {
		err = fault.RequestTooLarge
	}
	if err == nil {
		err = json.Unmarshal(body, &asked)
	}
	if err == nil {
		err = checkURLs(asked.PeerURLs)
	}
	if err != nil {
		writeMessage(w, http.StatusBadRequest, err.Error())
		return nil, false
	}
	return asked.PeerURLs, true
}

// bodyBytesMax is far larger than any valid body.
const bodyBytesMax = 1 << 20

// checkURLs validates peer URLs, with the error texts of this API.
func checkURLs(texts []string) error {
	if len(texts) == 0 {
		return errors.New("no valid URLs given")
	}
	for _, text := range texts {
		u, err := url.Parse(strings.TrimSpace(text))
		if err != nil {
			return err
		}
		switch u.Scheme {
		case "http", "https":
			if _, _, err := net.SplitHostPort(u.Host); err != nil {
				return fmt.Errorf(`URL address does not have the form "host:port": %s`, text)
			}
			if u.Path != "" {
				return fmt.Errorf("URL must not contain a path: %s", text)
			}
		case "unix", "unixs":
		default:
			return fmt.Errorf("URL scheme must be http, https, unix, or unixs: %s", text)
		}
	}
	return nil
}

// machines responds with the client URLs of all members.
func (h *Handler) machines(w http.ResponseWriter, r *http.Request) {
	if !allow(w, r, http.MethodGet, http.MethodHead) {
		return
	}
	var urls []string
	for _, m := range h.backend.View().Members() {
		urls = append(urls, m.ClientURLs...)
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, strings.Join(urls, ", "))
}

// writeJSON responds with a line of JSON.
func writeJSON(w http.ResponseWriter, status int, v any) {
	writeBody(w, status, append(marshal(v), '\n'))
}

// writeValue responds with JSON without a newline.
func writeValue(w http.ResponseWriter, v any) { writeBody(w, http.StatusOK, marshal(v)) }

func marshal(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("v2: encode %T: %v", v, err)) // numbers, strings and present times always encode
	}
	return b
}

// writeMessage responds with an error, for all paths except keys.
func writeMessage(w http.ResponseWriter, status int, text string) {
	b := append([]byte(`{"message":`), appendText(nil, text)...)
	writeBody(w, status, append(b, '}'))
}

func writeBody(w http.ResponseWriter, status int, body []byte) {
	h := w.Header()
	h["Content-Type"] = jsonType
	h["Content-Length"] = []string{strconv.Itoa(len(body))}
	if status == http.StatusUnauthorized {
		h["Www-Authenticate"] = []string{challenge}
	}
	w.WriteHeader(status)
	_, _ = w.Write(body) // a client that hung up does not read it
}

var jsonType = []string{"application/json"}
