package syncdir

import (
	"bufio"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/ctl/internal/app"
)

// TestSync_KeepsFilesWithoutKeys reads the keys again after all are gone, as if another cluster answered.
func TestSync_KeepsFilesWithoutKeys(t *testing.T) {
	server, err := kvorum.Start(t.Context(), kvorum.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	client, dir := server.Client(), t.TempDir()
	do := func(op clientv3.Op) {
		t.Helper()
		if _, err := client.Do(t.Context(), op); err != nil {
			t.Fatal(err)
		}
	}
	do(clientv3.OpPut("/config/colour", "blue"))
	a := &app.App{Called: "kvorum"}
	once := Command(a)
	a.Register(once.PersistentFlags())
	once.SetArgs([]string{"/config/", dir, "--once", "--endpoints=" + server.ClientURLs()[0], "--command-timeout=2m"})
	if err := once.ExecuteContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	do(clientv3.OpDelete("/config/colour"))

	printed, out := io.Pipe()
	cmd := new(cobra.Command)
	cmd.SetErr(out)
	s := &syncer{App: new(app.App), cmd: cmd, prefix: "/config/", dir: dir, began: true}
	s.CommandTimeout = 2 * time.Minute
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		_ = s.follow(ctx, client)
		close(ended)
	}()
	lines := bufio.NewReader(printed)
	if line, err := lines.ReadString('\n'); err != nil || !strings.Contains(line, "There are no keys") {
		t.Errorf("logged %q, %v", line, err)
	}
	if _, err := os.Stat(filepath.Join(dir, "colour")); err != nil {
		t.Error(err)
	}
	do(clientv3.OpPut("/config/size", "1"))
	if line, err := lines.ReadString('\n'); err != nil || !strings.Contains(line, "1 file written, 1 deleted") {
		t.Errorf("logged %q, %v", line, err)
	}
	stop()
	<-ended
}
