package diagnose

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/system/buildinfo"
)

// SupportBundleCommand returns the command support-bundle.
func SupportBundleCommand(a *cli.App) *cobra.Command {
	var file string
	var dirs *[]string
	var keys bool
	profile := 5 * time.Second
	cmd := cli.Narrated(&cobra.Command{
		Use:   "support-bundle",
		Short: "Collect diagnostics for a bug report, without secrets",
		Long: `Write a .tar.gz with the findings of "doctor", and the status, settings,
metrics, traffic and last log lines of all members that respond. With
--enable-pprof on the members, it contains profiles too.

It never contains values of keys, passwords, tokens or private keys, and names of
keys only with --with-keys. Addresses and the names of members and users are in
it. It is a plain archive: review it before you send it.

With users and roles, the settings and the log require the role system:monitor.`,
		Example: `
{{program}} support-bundle
{{program}} support-bundle --endpoints 10.0.0.1:2379,10.0.0.2:2379 -o bug.tar.gz
{{program}} support-bundle --with-keys        # slow requests in the log name them
tar -tzf bug.tar.gz                      # lists what it contains`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			now := time.Now()
			name := "kvorum-support-" + now.Format("20060102-150405")
			b := bundle{app: a, keys: keys, profile: profile, now: now}
			if err := b.collect(cmd, *dirs); err != nil {
				return err
			}
			file = cmp.Or(file, name+".tar.gz")
			summary := b.summary()
			b.files = append([]bundleFile{{name: "README.txt", data: []byte(summary)}}, b.files...)
			size, err := b.write(file, name)
			if err != nil {
				return &exit.Failure{Code: exit.IO, Err: err}
			}
			cli.SetResult(cmd, cli.Object{"file": file, "size": size})
			fmt.Fprintf(cmd.OutOrStdout(), "%s\n%s, %s\n", summary, file, humanize.IBytes(uint64(size)))
			return nil
		},
	})
	cmd.Flags().StringVarP(&file, "output", "o", "", "file to write (default kvorum-support-TIME.tar.gz)")
	cmd.Flags().BoolVar(&keys, "with-keys", false, "include names of keys")
	cmd.Flags().DurationVar(&profile, "profile", profile, "duration of the CPU profile of each member; 0 for none")
	dirs = dataDirsFlag(cmd)
	return cmd
}

// bundle collects the files of a support bundle. It lists unavailable items in missing instead of failing.
type bundle struct {
	app     *cli.App
	keys    bool
	profile time.Duration
	now     time.Time

	files   []bundleFile
	missing []string
}

type bundleFile struct {
	name, about string
	data        []byte
}

// add adds a text without its secrets.
func (b *bundle) add(name, about string, text []byte) {
	b.files = append(b.files, bundleFile{name, about, scrub(text)})
}

func (b *bundle) miss(what string, err error) {
	b.missing = append(b.missing, fmt.Sprintf("%s: %v", what, err))
}

func (b *bundle) collect(cmd *cobra.Command, dirs []string) error {
	a := b.app
	cfg, err := a.Config(cmd)
	if err != nil {
		return err
	}
	d, err := diagnose(a, cmd, cfg, dirs)
	if err != nil {
		return err
	}
	var text bytes.Buffer
	p := printer.New(&text)
	d.write(p, style{width: 80})
	if err := p.Flush(); err != nil {
		return err
	}
	b.add("doctor.txt", "what is wrong, and what to do", text.Bytes())
	b.add("client.txt", "this machine and program", machineFacts(b.now))

	if d.Status == nil {
		b.miss("everything about the members", errors.New("no member responds at "+strings.Join(cfg.Endpoints, ", ")))
		return nil
	}
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		token, err := s.API.Token(ctx, a.CommandTimeout)
		if err != nil {
			return err
		}
		cfg.Token, cfg.Username, cfg.Password = token, "", "" // never send the password to advertised addresses
		ask := asker{b, cfg}
		var cluster health.Cluster
		for _, one := range []struct{ path, name, about string }{
			{"/api/v1/cluster", "cluster.json", "status, members, versions, machines"},
			{"/api/v1/events", "events.json", "what happened to the cluster"},
		} {
			body, err := ask.get(ctx, cfg.Endpoints, one.path, nil)
			if err != nil {
				b.miss(one.about, err)
				continue
			}
			if one.name == "cluster.json" {
				if err := json.Unmarshal(body, &cluster); err != nil {
					return err
				}
			}
			b.add(one.name, one.about, body)
		}
		for _, m := range cluster.Members {
			name := cmp.Or(m.Name, m.ID.String())
			if !m.Answers {
				b.miss(name, errors.New("does not respond: add the end of its log yourself"))
				continue
			}
			if m.Witness {
				b.miss(name, errors.New("is a witness and serves no clients: add the end of its log yourself"))
				continue
			}
			ask.member(ctx, name, m.ID.String(), slices.Concat(m.ClientURLs, cfg.Endpoints))
		}
		return nil
	}, cli.To(cfg), cli.NoDeadline, cli.StartupWait(diagnosisStartupWait))
}

// asker sends requests of one user.
type asker struct {
	*bundle
	cfg clientv3.Config // contains the user's token
}

// describeStatus returns the error for an unsuccessful response.
func describeStatus(path string, r apiclient.Response) error {
	if r.Status == http.StatusNotFound && strings.HasPrefix(path, "/debug/pprof/") {
		return errors.New("it was started without --enable-pprof")
	}
	return fmt.Errorf("status %d: %s", r.Status, printer.Shorten(string(r.Body), 200))
}

// get returns the response of the first endpoint that has one.
func (k asker) get(ctx context.Context, endpoints []string, path string, query url.Values) (body []byte, err error) {
	for _, endpoint := range endpoints {
		cfg := k.app.Only(k.cfg, endpoint)
		cfg.Token = k.tokenFor(endpoint)
		var s *cli.Session
		if s, err = k.app.Open(ctx, cfg, cli.Lazy); err != nil {
			continue
		}
		var r apiclient.Response
		r, err = s.API.Do(ctx, apiclient.Request{Path: path, Query: query, Timeout: k.app.CommandTimeout + k.profile})
		s.Close()
		if err == nil {
			return r.Body, nil
		}
		if errors.As(err, new(*apiclient.Error)) {
			err = describeStatus(path, r)
		}
	}
	return nil, err
}

// tokenFor returns the token to send to an endpoint, which may be a URL that a member advertises. A token that was
// obtained over TLS is never sent in plaintext.
func (k asker) tokenFor(endpoint string) string {
	plain := func(e string) bool {
		return strings.HasPrefix(e, "http://") || (k.cfg.TLS == nil && !strings.HasPrefix(e, "https://"))
	}
	if plain(endpoint) && !slices.ContainsFunc(k.cfg.Endpoints, plain) {
		return ""
	}
	return k.cfg.Token
}

// member adds the diagnostics of one member. Some of the endpoints may belong to other members.
func (k asker) member(ctx context.Context, name, id string, endpoints []string) {
	dir := "members/" + strings.Map(func(r rune) rune {
		if strings.ContainsRune(`/\`, r) || r < ' ' {
			return '_'
		}
		return r
	}, name) + "/"
	var known struct {
		ID       string
		Settings []json.RawMessage
		Log      []json.RawMessage
	}
	endpoint := ""
	var last error
	for _, one := range endpoints {
		body, err := k.get(ctx, []string{one}, "/api/v1/member", nil)
		if err == nil {
			err = json.Unmarshal(body, &known)
		}
		if err == nil && known.ID == id {
			endpoint = one
			break
		}
		if err != nil {
			last = err
		}
	}
	if endpoint != "" {
		var settings bytes.Buffer
		for _, one := range known.Settings {
			settings.Write(append(one, '\n'))
		}
		k.add(dir+"settings.json", "settings with their sources; secrets are hidden", settings.Bytes())
		k.add(dir+"log.json", "last log lines", k.logLines(known.Log))
	} else {
		k.miss("settings and log of "+name, last)
		endpoint = endpoints[0]
	}
	second := url.Values{"seconds": {fmt.Sprint(int(k.profile.Seconds()))}}
	for _, one := range []struct {
		path, name, about string
		query             url.Values
		binary, skip      bool
	}{
		{path: "/metrics", name: "metrics.txt", about: "metrics"},
		{path: "/api/v1/samples", name: "samples.json", about: "traffic of the last 15 minutes"},
		{path: "/debug/pprof/goroutine", name: "goroutines.txt", about: "stacks of goroutines", query: url.Values{"debug": {"1"}}},
		{path: "/debug/pprof/heap", name: "heap.pprof", about: "heap profile", binary: true},
		{path: "/debug/pprof/profile", name: "cpu.pprof", about: "CPU profile", query: second, binary: true, skip: k.profile < time.Second},
	} {
		if one.skip {
			continue
		}
		body, err := k.get(ctx, []string{endpoint}, one.path, one.query)
		switch {
		case err != nil && strings.HasPrefix(one.path, "/debug/"):
			k.miss("profiles of "+name, err)
			return
		case err != nil:
			k.miss(one.about+" of "+name, err)
		case one.binary:
			// Profiles hold only addresses and function names.
			k.files = append(k.files, bundleFile{dir + one.name, one.about, body})
		default:
			k.add(dir+one.name, one.about, body)
		}
	}
}

// secretName matches the names of attributes that are left out of the log.
var secretName = regexp.MustCompile(`(?i)password|secret|token|credential`)

// requestContent is the attribute of slow requests that names keys.
const requestContent = "request content"

func (b *bundle) logLines(lines []json.RawMessage) []byte {
	var out bytes.Buffer
	for _, line := range lines {
		var attributes map[string]any
		if json.Unmarshal(line, &attributes) != nil {
			continue
		}
		for name := range attributes {
			if secretName.MatchString(name) || (name == requestContent && !b.keys) {
				attributes[name] = "(left out)"
			}
		}
		text, err := json.Marshal(attributes)
		if err == nil {
			out.Write(append(text, '\n'))
		}
	}
	return out.Bytes()
}

// secrets lists the patterns to redact, with their replacements. Members already hide their secret settings; these
// patterns catch secrets in errors and URLs.
var secrets = []struct {
	pattern *regexp.Regexp
	instead string
}{
	{regexp.MustCompile(`(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(-----END [A-Z ]*PRIVATE KEY-----|$)`), "(private key left out)"},
	{regexp.MustCompile(`(?i)//[^,\s"]*(@|%40)`), "//xxxxx@"},
	{regexp.MustCompile(`(?i)((?:password|passwd|secret|token|access.?key)[a-z_-]*=)[^\s",&]+`), "${1}xxxxx"},
}

func scrub(text []byte) []byte {
	for _, s := range secrets {
		text = s.pattern.ReplaceAll(text, []byte(s.instead))
	}
	return text
}

// machineFacts describes the local host and this program.
func machineFacts(now time.Time) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "time     %s\nkvorum   %s\ngo       %s\nsystem   %s/%s\nCPUs     %d\n", now.UTC().Format(time.RFC3339), buildinfo.Version(), runtime.Version(), runtime.GOOS, runtime.GOARCH, runtime.NumCPU())
	for _, file := range []string{"/proc/version", "/proc/loadavg", "/proc/meminfo", "/proc/pressure/cpu", "/proc/pressure/io", "/proc/pressure/memory", "/etc/os-release"} {
		if text, err := os.ReadFile(file); err == nil {
			fmt.Fprintf(&b, "\n%s\n%s", file, text)
		}
	}
	return b.Bytes()
}

// summary says what the bundle contains and what not.
func (b *bundle) summary() string {
	var s strings.Builder
	s.WriteString("Contains:\n")
	var abouts []string
	members := map[string][]string{} // member names by file description
	for _, f := range b.files {
		if !slices.Contains(abouts, f.about) {
			abouts = append(abouts, f.about)
		}
		if parts := strings.Split(f.name, "/"); len(parts) == 3 {
			members[f.about] = append(members[f.about], parts[1])
		}
	}
	for _, about := range abouts {
		s.WriteString("  " + about)
		if of := members[about]; len(of) > 0 {
			s.WriteString(" (" + strings.Join(of, ", ") + ")")
		}
		s.WriteString("\n")
	}
	s.WriteString("Left out:\n  values of keys, passwords, tokens, private keys\n")
	if !b.keys {
		s.WriteString("  names of keys (--with-keys includes them)\n")
	}
	for _, one := range b.missing {
		s.WriteString("  " + one + "\n")
	}
	return s.String()
}

// write writes the archive, in which all files are below a directory.
func (b *bundle) write(file, dir string) (size int64, err error) {
	out, err := os.OpenFile(file, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	zip := gzip.NewWriter(out)
	archive := tar.NewWriter(zip)
	for _, f := range b.files {
		err = errors.Join(err, archive.WriteHeader(&tar.Header{Name: dir + "/" + f.name, Mode: 0o600, Size: int64(len(f.data)), ModTime: b.now}))
		if _, writeErr := archive.Write(f.data); err == nil {
			err = writeErr
		}
	}
	err = errors.Join(err, archive.Close(), zip.Close())
	size, seekErr := out.Seek(0, io.SeekCurrent)
	return size, errors.Join(err, seekErr, out.Close())
}
