package siblings

import (
	"fmt"
	"net"
	"net/netip"
	"net/url"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
)

const (
	processHeader = "Kvorum-Process"
	groupHeader   = "Kvorum-Group"

	headerBytesMax = 2048
)

// The descriptions of the headers, for routes.
var (
	ProcessHeader = route.Text(processHeader,
		"Identifies one of a service's processes on a machine. A form with host, id, name, helper, group, parent and children.")
	GroupHeader = route.Text(groupHeader, "Present if the service has had several processes. Send it back as the field group.")
)

// A Process is the sender of a request. The zero value is a process that has not identified itself, and has no siblings.
type Process struct {
	ID   string // random
	Name string // describes it to operators

	// Helper marks a process that its parent may kill at any time, such as one of a pool. Its end is not a crash.
	Helper bool

	// Token is the group's token from an earlier response, or empty if the process has never had a sibling.
	Token string

	// OwnToken is the token by which the cluster may know a process without siblings. It is empty for a new process. The header does
	// not have it.
	OwnToken string

	Parent       string // the ID of the process from which a fork has copied this one's part, or empty
	WithChildren bool   // if the process leaves, so do those whose Parent it is

	machine string // equal for processes with the same host name, address and credentials
}

// ProcessOf returns the sender of a request.
func ProcessOf(r *route.Request) (Process, error) {
	p, err := parseProcess(r.Header.Get(processHeader))
	if p.ID != "" {
		p.machine = fmt.Sprintf("%q %q %q", p.machine, remoteHost(r.RemoteAddr), r.Caller)
	}
	return p, err
}

func parseProcess(header string) (Process, error) {
	if header == "" {
		return Process{}, nil
	}
	if len(header) > headerBytesMax {
		return Process{}, kvstore.Invalid(processHeader, "is longer than %d bytes", headerBytesMax)
	}
	form, err := url.ParseQuery(header)
	token, errToken := url.QueryUnescape(form.Get("group")) // reverses SetToken
	if err != nil || errToken != nil || form.Get("id") == "" {
		return Process{}, kvstore.Invalid(processHeader, "must be a form with an id, such as host=web1&id=RANDOM")
	}
	return Process{
		ID: form.Get("id"), Name: form.Get("name"), Helper: form.Get("helper") == "1", Token: token, machine: form.Get("host"),
		Parent: form.Get("parent"), WithChildren: form.Get("children") == "1",
	}, nil
}

// remoteHost returns the IP address of a client, or "" for all ways in which a local one may connect.
func remoteHost(address string) string {
	host, _, _ := net.SplitHostPort(address) // empty for a Unix socket
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsLoopback() {
		return ""
	}
	return host
}

// SetToken gives a process the token of its group, unless that is empty.
func SetToken(r *route.Request, token string) {
	if token != "" {
		r.Writer.Header().Set(groupHeader, url.QueryEscape(token))
	}
}
