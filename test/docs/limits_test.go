//go:build process

package docs

import (
	"io"
	"math"
	"net/http"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/dustin/go-humanize"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/testenv/process"
)

// A limit is a row in a table of limits.
type limit struct{ section, what, value, flag, metric string }

// limitDocuments have tables of limits: the manual those that users meet, and the designs the others.
var limitDocuments = []string{"docs/reference/limits.md", "internal/server/api/DESIGN.md", "internal/transport/rpc/DESIGN.md", "internal/server/consensus/peer/PROTOCOL.md", "docs/decisions/0017-proxy.md"}

func limits(t *testing.T) (all []limit) {
	t.Helper()
	for _, document := range limitDocuments {
		section, inTable, before := "", false, len(all)
		for line := range strings.Lines(read(t, "../../"+document)) {
			if title, ok := strings.CutPrefix(line, "## "); ok {
				section = strings.TrimSpace(title)
			}
			isHeader := strings.HasPrefix(line, "| limit |")
			inTable = isHeader || inTable && strings.HasPrefix(line, "|")
			if !inTable || isHeader || strings.HasPrefix(line, "|-") {
				continue
			}
			cells := strings.Split(strings.Trim(strings.TrimSpace(line), "|"), "|")
			if len(cells) != 5 {
				t.Fatalf("%s: not five columns: %s", document, line)
			}
			for i := range cells {
				cells[i] = strings.TrimSpace(cells[i])
			}
			all = append(all, limit{section, cells[0], cells[1], cells[2], cells[4]})
		}
		if len(all) == before {
			t.Fatalf("%s has no table of limits", document)
		}
	}
	return all
}

// A setting is a flag as the help text shows it.
type setting struct{ value, help string }

// settings asks a program for its flags. Each match of the expression has name,
// default and help, or name, help and default.
func settings(t *testing.T, subcommand string, flag *regexp.Regexp) map[string]setting {
	t.Helper()
	help, err := exec.Command(process.Binary(t), subcommand, "--help").CombinedOutput()
	if err != nil {
		t.Fatalf("kvorum %s --help: %v", subcommand, err)
	}
	all := map[string]setting{}
	for _, m := range flag.FindAllStringSubmatch(string(help), -1) {
		all[m[flag.SubexpIndex("name")]] = setting{m[flag.SubexpIndex("value")], strings.Join(strings.Fields(m[flag.SubexpIndex("help")]), " ")}
	}
	if len(all) < 10 {
		t.Fatalf("kvorum %s --help shows %d flags", subcommand, len(all))
	}
	return all
}

var (
	serverFlag = regexp.MustCompile(`(?m)^  --(?P<name>\S+) '(?P<value>.*)'\n(?P<help>(?:    .*\n)*)`)
	proxyFlag  = regexp.MustCompile(`(?m)^ +--(?P<name>\S+) (?P<help>.*?)(?: \(default "?(?P<value>[^")]*)"?\))?$`)

	// bounding are the names of settings that bound what others can cause.
	bounding = regexp.MustCompile(`^max-|^quota-|^grpc-keepalive-|^raft-.*-timeout$`)
)

// TestLimits_Settings compares the tables with the settings, in both directions.
func TestLimits_Settings(t *testing.T) {
	server, proxy := settings(t, "server", serverFlag), settings(t, "proxy", proxyFlag)
	named := map[string]bool{}
	for _, l := range limits(t) {
		if !strings.HasPrefix(l.flag, "`--") {
			continue // a constant, or a variable of Go
		}
		name := strings.TrimPrefix(strings.Trim(l.flag, "`"), "--")
		flags := server
		if l.section == "Proxies" || l.section == "Limits of a proxy" {
			flags = proxy
		} else {
			named[name] = true
		}
		s, ok := flags[name]
		if !ok {
			t.Errorf("%s: %s: there is no flag %s", l.section, l.what, l.flag)
			continue
		}
		shown, ok := amount(l.value)
		if !ok {
			continue // words
		}
		// Some defaults depend on others: there the help says what 0 means.
		want, _ := amount(s.value)
		if _, meaning, ok := strings.Cut(s.help, "0 means "); want == 0 && ok {
			want, _ = amount(strings.TrimRight(strings.Fields(meaning)[0], ",.;"))
		}
		if want == math.MaxUint32 {
			continue // only the server's own bound is left
		}
		if math.Abs(shown-want) > want/1e6 { // 2 GiB may be one byte less
			t.Errorf("%s: %s: the page says %s, the default of %s is %s", l.section, l.what, l.value, l.flag, s.value)
		}
	}
	for name, s := range server {
		if bounding.MatchString(name) && !strings.HasPrefix(s.help, "Has no effect") && !named[name] {
			t.Errorf("--%s is a limit and in no table", name)
		}
	}
}

// amount reads a number, a size or a duration as people write them.
func amount(text string) (float64, bool) {
	text = strings.ReplaceAll(text, ",", "")
	if text == "no limit" {
		return math.MaxUint32, true
	}
	if n, err := strconv.ParseFloat(text, 64); err == nil {
		return n, true
	}
	if d, err := time.ParseDuration(strings.ReplaceAll(text, " ", "")); err == nil {
		return d.Seconds(), true
	}
	n, err := humanize.ParseBytes(text)
	return float64(n), err == nil
}

var metricName = regexp.MustCompile("`([a-z_]+)(\\{[^`]*\\})?`")

// TestLimits_Metrics looks for each metric of the tables where operators would, on
// a member that has lost another one and has raised an alarm.
func TestLimits_Metrics(t *testing.T) {
	servers := process.StartCluster(t, 3, process.Options{Flags: []string{"--audit-log=writes"}})
	maintenance := pb.NewMaintenanceClient(servers[0].Dial(t))
	status, err := maintenance.Status(t.Context(), &pb.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: status.Header.MemberId}
	if _, err := maintenance.Alarm(t.Context(), alarm); err != nil {
		t.Fatal(err)
	}
	servers[2].Kill()
	var text string
	for end := time.Now().Add(time.Minute); !strings.Contains(text, "etcd_network_disconnected_peers_total") && time.Now().Before(end); {
		response, err := http.Get(servers[0].ClientURL() + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		b, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil {
			t.Fatal(err)
		}
		text = string(b)
	}
	for _, l := range limits(t) {
		for _, m := range metricName.FindAllStringSubmatch(l.metric, -1) {
			if series := "\n" + m[1] + m[2]; !strings.Contains(text, series) {
				t.Errorf("%s: %s: /metrics does not show %s", l.section, l.what, series[1:])
			}
		}
	}
}
