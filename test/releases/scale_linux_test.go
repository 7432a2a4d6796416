//go:build process

package releases

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// command returns a kvorum command whose data segment is limited, as by "ulimit -d".
func command(t *testing.T, limit string, args ...string) *exec.Cmd {
	cmd := exec.Command("sh", append([]string{"-c", "ulimit -d " + limit + ` && exec "$@"`, "sh", program.Current(t)}, args...)...)
	cmd.Env = testenv.MinimalEnviron()
	return cmd
}

func serve(t *testing.T, limit string) (url string) {
	url = "http://" + port.Free(t)
	server := command(t, limit, "server", "--data-dir="+t.TempDir(), "--listen-client-urls="+url,
		"--advertise-client-urls="+url, "--listen-peer-urls=http://"+port.Free(t))
	launch.Start(t, server)
	wait.For(t, "the server", func() bool { return command(t, limit, "get", "x", "--endpoints="+url).Run() == nil })
	return url
}

// TestLargeFolders measures the time and memory of commands.
func TestLargeFolders(t *testing.T) {
	testenv.Campaign(t)
	url, dir := serve(t, "unlimited"), t.TempDir()
	measure := func(keys int, what string, megabytesMax int64, args ...string) {
		cmd, began := command(t, "unlimited", append(args, "--endpoints="+url)...), time.Now()
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out[max(0, len(out)-500):])
		}
		megabytes := cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss * 1024 / 1e6
		t.Logf("%7d keys, %-13s %5.2f s, %5.2f s of CPU, %3d MB", keys, what, time.Since(began).Seconds(),
			(cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds(), megabytes)
		if megabytes > megabytesMax {
			t.Errorf("%s takes more than %d MB", what, megabytesMax)
		}
	}
	for _, keys := range []int{10_000, 100_000, 1_000_000} {
		prefix, file := fmt.Sprintf("/%d/", keys), filepath.Join(dir, "in.yaml")
		f, err := os.Create(file)
		if err != nil {
			t.Fatal(err)
		}
		w := bufio.NewWriter(f)
		w.WriteString("keys:\n")
		for i := range keys {
			fmt.Fprintf(w, "  app/k%07d: value-%020d\n", i, i)
		}
		if w.Flush() != nil || f.Close() != nil {
			t.Fatal("cannot write", file)
		}
		measure(keys, "apply YAML", 500, "apply", file, prefix)
		measure(keys, "export YAML", 200, "export", prefix, filepath.Join(dir, "out.yaml"))
		measure(keys, "export JSON", 200, "export", prefix, filepath.Join(dir, "out.json"))
		measure(keys, "nested YAML", 200, "export", prefix, filepath.Join(dir, "nested.yaml"), "--nested")
		measure(keys, "nested JSON", 200, "export", prefix, filepath.Join(dir, "nested.json"), "--nested")
		measure(keys, "export .env", 200, "export", prefix, filepath.Join(dir, "out.env"))
		measure(keys, "dry run JSON", 500, "apply", filepath.Join(dir, "out.json"), prefix+"new/", "--dry-run")
	}
}

func TestDocumentsPastALimit(t *testing.T) {
	testenv.Campaign(t)
	const limit = "524288" // KiB
	url, long, aliases := serve(t, limit), strings.Repeat("n", 50), "a0: &a0 x\n"
	for i := range 60 {
		aliases += fmt.Sprintf("a%[1]d: &a%[1]d [*a%[2]d, *a%[2]d]\n", i+1, i)
	}
	for name, text := range map[string]string{
		"deep.yaml":    "x: " + strings.Repeat("{"+long+": ", 9000) + "1" + strings.Repeat("}", 9000),
		"aliases.yaml": aliases,
		"dense.yaml":   "x: [" + strings.Repeat("1,", 1_000_000) + "1]",
		"deep.json":    strings.Repeat(`{"a":`, 300_000),
		"wide.json":    `{"` + strings.Repeat(long, 2000) + `": [` + strings.Repeat("1,", 900_000) + "1]}",
		"dotted.toml":  strings.Repeat("a.", 900_000) + "a = 1",
	} {
		check := func(by string, began time.Time, out []byte) {
			t.Logf("%-12s %-6s %.2f s", name, by, time.Since(began).Seconds())
			if !bytes.Contains(out, []byte("the limit is")) {
				t.Errorf("%s, %s: %.200s", name, by, out)
			}
		}
		cmd := command(t, limit, "apply", "-", "/x/", "--format="+filepath.Ext(name)[1:], "--endpoints="+url)
		cmd.Stdin = strings.NewReader(text)
		began := time.Now()
		out, _ := cmd.CombinedOutput()
		check("CLI", began, out)

		body, _ := json.Marshal(map[string]any{"operation": "apply", "prefix": "", "name": name, "content": []byte(text)})
		began = time.Now()
		r, err := http.Post(url+"/api/v1/plan", "application/json", bytes.NewReader(body))
		if err != nil {
			t.Fatal(name, err)
		}
		out, _ = io.ReadAll(r.Body)
		r.Body.Close()
		check("server", began, out)
	}
}
