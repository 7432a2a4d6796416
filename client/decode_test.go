package client

import (
	"io/fs"
	"math"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
)

type database struct {
	Host string
	Port uint16
}

type settings struct {
	database
	MaxConns int
	Ratio    float64
	Debug    bool
	Timeout  time.Duration
	Bind     netip.Addr
	CA       []byte `kvorum:"ca.pem"`
	Skipped  string `kvorum:"-"`
	Primary  *database
	Replicas []database
	Limits   map[string]int
	Any      any
}

func defaultSettings() settings {
	return settings{Primary: &database{"default", 1}, Replicas: []database{{Port: 2}}, Limits: map[string]int{"old": 1}}
}

// keysOf parses NAME=VALUE pairs that are separated by semicolons.
func keysOf(text string) map[string][]byte {
	keys := map[string][]byte{}
	for pair := range strings.SplitSeq(text, ";") {
		name, value, _ := strings.Cut(pair, "=")
		keys[name] = []byte(value)
	}
	return keys
}

const allSettings = "host= null;max_conns=010\n;ratio=0.5;DEBUG=true;timeout=2m;bind=::1;ca.pem=\xff;skipped=x;unknown=1;" +
	"primary/port=5;replicas/;replicas/0/host=a;replicas/1/host=1.10;limits/New=2"

func TestDecode_FillsEachKindOfField(t *testing.T) {
	want := settings{
		database: database{Host: " null"}, MaxConns: 10, Ratio: 0.5, Debug: true, Timeout: 2 * time.Minute,
		Bind: netip.IPv6Loopback(), CA: []byte{0xff}, Primary: &database{"default", 5},
		Replicas: []database{{Host: "a"}, {Host: "1.10"}}, Limits: map[string]int{"New": 2},
	}
	if got, _, err := decode(defaultSettings(), "/c/", keysOf(allSettings), nil); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v and %v, want %+v", got, err, want)
	}
}

func TestDecode_NamesTheKeyButNotTheValue(t *testing.T) {
	for text, want := range map[string]string{
		"primary/port=70000":     `the value of "/c/primary/port" is not a valid uint16`,
		"primary.port=x":         `the value of "/c/primary.port" is not a valid uint16`,
		"bind=secret":            `the value of "/c/bind" is not a valid netip.Addr`,
		"timeout=5":              `the value of "/c/timeout" is not a valid time.Duration`,
		"host/a=1":               `"/c/host" must be a key, not a folder`,
		"replicas=a,b":           `"/c/replicas" must be a folder, not a key`,
		"replicas/1/host=a":      `the list "/c/replicas" lacks the element 0`,
		"max-conns=1;maxconns=2": `both "/c/max-conns" and "/c/maxconns" match the field MaxConns`,
		"any=1":                  `"/c/any": the type interface {} is not supported`,
	} {
		if _, _, err := decode(settings{}, "/c/", keysOf(text), nil); err == nil || err.Error() != want {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}

type route struct{ Auth bool }

type application struct {
	Enabled bool
	Max     int
	Limit   *int
	Ratio   float64
	Mode    fs.FileMode
	TLS     *database
	Server  struct{ DB database }
	Users   map[string]database
	Hosts   []database
	Labels  map[string]string
	Routes  map[string]route
	Paths   map[string]map[string]bool
	Subnets map[netip.Prefix][]string
	Groups  map[string][]string
	Limiter route `kvorum:"qos/limit"`
}

func TestDecode_ReadsFilesAsTheirFormatsDo(t *testing.T) {
	for _, tt := range []struct {
		format fileformat.Format
		text   string
		want   application
		doubt  string
	}{
		{fileformat.YAML, "{enabled: Yes, ratio: -.inf, max: 0x1F, mode: 0640}", application{Enabled: true, Ratio: math.Inf(-1), Max: 31, Mode: 0o640}, ""},
		{fileformat.TOML, "max = 1_000\nratio = 1_0.5\nmode = 0o640", application{Max: 1000, Ratio: 10.5, Mode: 0o640}, ""},
		{fileformat.JSON, `{"max": null, "limit": null, "mode": 420}`, application{Mode: 0o644}, `"/c/max" is empty`},
		{fileformat.YAML, "max: 0640", application{Max: 640}, `"/c/max" has a leading zero`},
		{fileformat.JSON, `{"tls": null}`, application{TLS: &database{}}, `"/c/tls" is empty`},
		{fileformat.YAML, "listen_address: x", application{}, `"/c/listen_address" matches no field`},
		{fileformat.Properties, "tls.crt=x", application{}, `"/c/tls.crt" matches no field`},
		{
			fileformat.Properties, "server.db.port=1\nusers.ann.host=a\nhosts.0.port=2\nlabels.a.b=c\ntls.host=t",
			application{
				Server: struct{ DB database }{database{Port: 1}}, Users: map[string]database{"ann": {Host: "a"}},
				Hosts: []database{{Port: 2}}, Labels: map[string]string{"a.b": "c"}, TLS: &database{Host: "t"},
			}, "",
		},
		{fileformat.Properties, "hosts.allow=x\nlabels.json={}\nusers.old.conf=x\nserver.db=x", application{}, `"/c/hosts.allow" is ignored`},
		{fileformat.Properties, "subnets.txt=x\ntls.crt=x\nTLS.key=x\nlabels.env=A=1", application{}, `"/c/labels.env" has the name of a file`},
		{
			fileformat.Properties, "hosts.0.port=2\nhosts.allow=x\nlabels.env=prod\nlabels.YML=x",
			application{Hosts: []database{{Port: 2}}, Labels: map[string]string{"env": "prod"}}, `"/c/labels.YML" is ignored`,
		},
		{fileformat.YAML, "labels: {app.json: x}", application{Labels: map[string]string{"app.json": "x"}}, ""},
		{fileformat.YAML, "users: {a.example: {port: 1}}", application{Users: map[string]database{"a.example": {Port: 1}}}, ""},
		{fileformat.YAML, "labels: {app: a, app/name: b, /x: c}", application{Labels: map[string]string{"app": "a", "app/name": "b", "/x": "c"}}, ""},
		{
			fileformat.YAML, "routes: {/: {auth: no}, /admin: {auth: on}, /admin/x: {auth: on}, /auth: {auth: on}, /open: {}}",
			application{Routes: map[string]route{"/": {}, "/admin": {true}, "/admin/x": {true}, "/auth": {true}, "/open": {}}}, "",
		},
		{fileformat.YAML, "routes: {api/v1: {auth: on}}", application{Routes: map[string]route{"api": {}}}, `"/c/routes/api/v1/auth" matches no field`},
		{fileformat.YAML, "paths: {/a: {get: on}}", application{Paths: map[string]map[string]bool{"": {"a/get": true}}}, "below an empty name"},
		{
			fileformat.YAML, "{subnets: {0.0.0.0/0: [a]}, groups: {10.0.0.0/8: [b]}, qos/limit: {auth: on}}",
			application{
				Subnets: map[netip.Prefix][]string{netip.MustParsePrefix("0.0.0.0/0"): {"a"}},
				Groups:  map[string][]string{"10.0.0.0/8": {"b"}}, Limiter: route{true},
			}, "",
		},
	} {
		document, err := folder.Parse([]byte(tt.text), tt.format, folder.Options{})
		if err != nil {
			t.Fatal(err)
		}
		keys := map[string][]byte{}
		for name, entry := range document.Keys {
			keys[name] = entry.Value
		}
		got, r, err := decode(application{}, "/c/", keys, nil)
		if err != nil || !reflect.DeepEqual(got, tt.want) {
			t.Errorf("%s: got %+v and %v, want %+v", tt.text, got, err, tt.want)
		}
		if text := strings.Join(r.doubts, "; "); !strings.Contains(text, tt.doubt) || (text == "") != (tt.doubt == "") {
			t.Errorf("%s: the doubts are %q, want %q", tt.text, text, tt.doubt)
		}
	}
}

func TestDecode_UsesADottedNameOnce(t *testing.T) {
	type tagged struct {
		Host string `kvorum:"db.host"`
	}
	type both struct {
		DB *database
		tagged
	}
	if got, _, err := decode(both{}, "/c/", keysOf("db.host=a"), nil); err != nil || got != (both{tagged: tagged{"a"}}) {
		t.Errorf("got %+v and %v", got, err)
	}
}

func TestDecoder_ProtectsTheValuesThatTheProgramHasHad(t *testing.T) {
	for before, after := range map[string]string{
		"enabled=on": "enabled=", "limit=1": "limit=", "hosts/0/port=1": "hosts/0/port=", "tls.port=1": "tls.port=",
		"users.ann.port=1": "users.ann.port=x", "hosts.0.port=1;hosts.1.port=1": "hosts.1.port=1",
	} {
		d := &decoder[application]{prefix: "/c/"}
		want := func(when, text string, accepted bool) {
			if _, err := d.decode(keysOf(text)); (err == nil) != accepted {
				t.Errorf("%s %s: got the error %v", text, when, err)
			}
		}
		want("at the start", after, true)
		d.accept()
		want("as a candidate", before, true)
		want("after the withdrawal", after, true)
		want("as a release", before, true)
		d.accept()
		want("after a value", after, false)
		want("without the key", "max=1", true)
		d.accept()
		want("after a deletion", after, false)

		d = &decoder[application]{prefix: "/c/"}
		d.recall(keysOf(before))
		want("after a restart with a cache", after, false)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(allSettings)
	f.Add("primary.port=0x10;limits//a/b=1_0;replicas.0.host=a;debug=yes;ratio=")
	f.Fuzz(func(t *testing.T, text string) {
		defaults := defaultSettings()
		_, _, _ = decode(defaults, "/c/", keysOf(text), nil)
		if !reflect.DeepEqual(defaults, defaultSettings()) {
			t.Errorf("the defaults have changed to %+v", defaults)
		}
	})
}
