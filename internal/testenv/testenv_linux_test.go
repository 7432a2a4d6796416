package testenv

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

const reportVariable = "TESTENV_REPORT"

// report runs the calling test again in a hostile environment, and returns its output.
func report(t *testing.T, env ...string) (string, error) {
	cmd := exec.Command("sh", "-c", `umask 077; trap "" HUP INT; exec "$@"`, "sh", os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(env, reportVariable+"=1", "PATH="+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestIsolate_ChildrenInheritNothing(t *testing.T) {
	if os.Getenv(reportVariable) != "" {
		out, err := exec.Command("sh", "-c", `umask; grep SigIgn /proc/self/status; echo "[$ETCD_NAME$https_proxy$KVORUM_TIER] $TZ"`).Output()
		fmt.Printf("%s%v %s %s\n", out, err, time.Now().Format("MST"), CallerGetenv("https_proxy"))
		return
	}
	out, err := report(t, "ETCD_NAME=a", "https_proxy=b", "TZ=Asia/Tokyo", TierVariable+"=full")
	if want := "0022\nSigIgn:\t0000000000000000\n[] UTC\n<nil> UTC b\n"; err != nil || !strings.Contains(out, want) {
		t.Errorf("got %s(%v), want %s", out, err, want)
	}
}

func TestIsolate_HidesTheDataDirectoriesOfThisMachine(t *testing.T) {
	for name, env := range map[string][]string{"inherited": os.Environ(), "minimal": MinimalEnviron()} {
		cmd := exec.Command("sh", "-c", `test -n "$XDG_STATE_HOME" && ! mkdir -p "$XDG_STATE_HOME"`)
		cmd.Env = env
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("the %s environment has a usable directory for state: %v %s", name, err, out)
		}
	}
}

func TestIsolate_AsksNoOtherHost(t *testing.T) {
	if os.Getenv("AWS_EC2_METADATA_DISABLED") != "true" {
		t.Error("the AWS SDK may ask the metadata service")
	}
	if net.DefaultResolver.Dial == nil {
		t.Fatal("the default resolver uses the machine's DNS servers")
	}
	if _, err := net.LookupHost("m1.invalid"); err == nil {
		t.Error("an example name resolves")
	}
	if _, err := net.DefaultResolver.Dial(t.Context(), "udp", "127.0.0.1:1"); err != errDNS {
		t.Errorf("the resolver connects: %v", err)
	}
	if _, err := net.LookupHost("localhost"); err != nil {
		t.Error(err)
	}
}

func TestTiers(t *testing.T) {
	if os.Getenv(reportVariable) != "" {
		for name, need := range map[string]func(testing.TB){"full": Full, "campaign": Campaign} {
			t.Run(name, func(t *testing.T) { need(t) })
		}
		fmt.Println("size", ByTier(1, 2, 3), InCampaign())
		return
	}
	for name, want := range map[string][]string{
		"":         {"size 1 false", "SKIP: TestTiers/full", "SKIP: TestTiers/campaign"},
		"full":     {"size 2 false", "PASS: TestTiers/full", "SKIP: TestTiers/campaign"},
		"campaign": {"size 3 true", "PASS: TestTiers/full", "PASS: TestTiers/campaign"},
		"ful":      {"KVORUM_TIER=ful is not a valid tier"},
	} {
		out, _ := report(t, TierVariable+"="+name)
		for _, text := range want {
			if !strings.Contains(out, text) {
				t.Errorf("tier %q: the output lacks %q:\n%s", name, text, out)
			}
		}
	}
}

func TestMissing_FailsOnlyInCI(t *testing.T) {
	if os.Getenv(reportVariable) != "" {
		Missing(t, "a program is not installed")
	}
	for variable, want := range map[string]string{"CI=true": "--- FAIL", "CI=": "--- SKIP"} {
		if out, _ := report(t, variable); !strings.Contains(out, want) {
			t.Errorf("with %s: %s", variable, out)
		}
	}
}
