package scenarios

import (
	"context"
	"strings"
	"time"

	"github.com/kvorum/kvorum/ctl"
	"github.com/kvorum/kvorum/internal/base/resolve"
)

// command runs the command-line client with this member as its only endpoint.
func (m *member) command(line string) (code int, stdout, stderr string) {
	ctx, cancel := context.WithTimeout(resolve.WithNetwork(context.Background(), m.c.sockets.Dial), 2*time.Minute)
	defer cancel()
	var out, errs strings.Builder
	root := ctl.New("kvorum")
	root.SetArgs(append(strings.Fields(line), "--endpoints="+m.url))
	root.SetIn(strings.NewReader(`value("/a/k") = "good"` + "\n\n\n\n")) // serves as a transaction or a password
	root.SetOut(&out)
	root.SetErr(&errs)
	return ctl.Run(ctx, root), out.String(), errs.String()
}
