//go:build process

package promises

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	_ "github.com/kvorum/kvorum/internal/protocol/electionpb"
	_ "github.com/kvorum/kvorum/internal/protocol/followpb"
	_ "github.com/kvorum/kvorum/internal/protocol/lockpb"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// routes are requests for the paths that docs/openapi.yaml does not describe.
const routes = `
GET /health
GET /livez
GET /readyz
GET /version
GET /metrics
GET /debug/vars
GET /debug/pprof/
GET /config/local/log
GET /ui/
GET /v2/keys/
GET /v2/members
GET /v2/machines
GET /v2/stats/self
GET /v2/stats/store
GET /v2/stats/leader
GET /v2/auth/enable
GET /v2/auth/users
GET /v2/auth/roles
POST /v3/kv/range
POST /v3/kv/put
POST /v3/kv/deleterange
POST /v3/kv/txn
POST /v3/kv/compaction
POST /v3/lease/grant
POST /v3/lease/revoke
POST /v3/lease/timetolive
POST /v3/lease/leases
POST /v3/kv/lease/revoke
POST /v3/kv/lease/timetolive
POST /v3/kv/lease/leases
POST /v3/cluster/member/add
POST /v3/cluster/member/remove
POST /v3/cluster/member/update
POST /v3/cluster/member/list
POST /v3/cluster/member/promote
POST /v3/maintenance/alarm
POST /v3/maintenance/status
POST /v3/maintenance/defragment
POST /v3/maintenance/hash
POST /v3/maintenance/hashkv
POST /v3/maintenance/transfer-leadership
POST /v3/maintenance/downgrade
POST /v3/auth/status
POST /v3/auth/user/list
POST /v3/auth/role/list
POST /v3beta/kv/range
GET peer /members
GET peer /version
GET peer /health
GET peer /metrics
`

// probeServer returns the routes with the status of their response, the RPCs, and the metrics with
// their types and labels.
func probeServer(t *testing.T, of subject) []string {
	s := process.Start(t, process.Options{
		Binary: of.program, Flags: []string{"--enable-v2=true", "--enable-pprof", "--metrics=extensive", "--bcrypt-cost=4"},
	})
	s.AwaitFormat(t)
	var now []string
	for line := range strings.Lines(strings.TrimSpace(routes)) {
		line = strings.TrimSpace(line)
		method, path, _ := strings.Cut(line, " ")
		url := s.ClientURL() + path
		if after, peer := strings.CutPrefix(path, "peer "); peer {
			url = s.PeerURL() + after
		}
		if code := respond(t, method, url); code != http.StatusNotFound {
			now = append(now, fmt.Sprintf("%s: %d", line, code))
		}
	}

	conn := s.Dial(t)
	protoregistry.GlobalFiles.RangeFiles(func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				name := fmt.Sprintf("/%s/%s", service.FullName(), service.Methods().Get(j).Name())
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				err := conn.Invoke(ctx, name, new(emptypb.Empty), new(emptypb.Empty))
				cancel()
				if status.Code(err) != codes.Unimplemented {
					now = append(now, "RPC "+name)
				}
			}
		}
		return true
	})

	return append(now, metrics(t, s.ClientURL()+"/metrics")...)
}

func respond(t *testing.T, method, url string) int {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel() // ends streams
	r, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

var (
	sample = regexp.MustCompile(`^(\w+)(?:\{(.*)\})? `)
	label  = regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
)

func metrics(t *testing.T, url string) (found []string) {
	t.Helper()
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(io.LimitReader(resp.Body, 64<<20))
	for lines.Scan() {
		if strings.HasPrefix(strings.TrimPrefix(lines.Text(), "# TYPE "), "go_") {
			continue // these depend on the version of Go
		}
		if typed, ok := strings.CutPrefix(lines.Text(), "# TYPE "); ok {
			found = append(found, "metric "+typed)
		} else if m := sample.FindStringSubmatch(lines.Text()); m != nil {
			var labels []string
			for _, l := range label.FindAllStringSubmatch(m[2], -1) {
				labels = append(labels, l[1])
			}
			found = append(found, fmt.Sprintf("metric %s{%s}", m[1], strings.Join(labels, ",")))
		}
	}
	if err := lines.Err(); err != nil {
		t.Fatal(err)
	}
	return found
}
