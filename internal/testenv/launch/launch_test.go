package launch

import (
	"io"
	"os/exec"
	"strings"
	"testing"
)

func TestStart_OutputIsCompleteAtTheExit(t *testing.T) {
	cmd := exec.Command("sh", "-c", `exec 3<&0; (read line <&3) & echo out; echo error >&2; exit 3`)
	if _, err := cmd.StdinPipe(); err != nil { // the descendant outlives the command, until Wait closes the pipe
		t.Fatal(err)
	}
	p := Start(t, cmd)
	if code := p.ExitCode(t); code != 3 || p.Log.String() != "out\nerror\n" || p.Running() {
		t.Errorf("exit code %d, output %q", code, p.Log)
	}
}

func TestStart_KillsTheProcessAfterItsTest(t *testing.T) {
	var p *Child
	t.Run("test", func(t *testing.T) {
		p = Start(t, exec.Command("sh", "-c", "echo started; exec sleep 600"))
		p.AwaitOutput(t, "started")
	})
	if p.Running() || p.Log.String() != "started\n" {
		t.Errorf("running: %v, output %q", p.Running(), p.Log)
	}
}

func TestStartReading_EndsAfterTheDescendants(t *testing.T) {
	p, output := StartReading(t, exec.Command("sh", "-c", `parent=$$; (while kill -0 $parent 2>&-; do :; done; echo last) & echo first`))
	text, err := io.ReadAll(output)
	if err != nil || strings.Fields(string(text))[1] != "last" || p.ExitCode(t) != 0 {
		t.Errorf("read %q: %v", text, err)
	}
}
