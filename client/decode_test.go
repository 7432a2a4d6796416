package client

import (
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"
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
	if got, err := decode(defaultSettings(), "/c/", keysOf(allSettings)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v and %v, want %+v", got, err, want)
	}
}

func TestDecode_NamesTheKeyButNotTheValue(t *testing.T) {
	for text, want := range map[string]string{
		"primary/port=70000":     `the value of "/c/primary/port" is not a valid uint16`,
		"bind=secret":            `the value of "/c/bind" is not a valid netip.Addr`,
		"timeout=5":              `the value of "/c/timeout" is not a valid time.Duration`,
		"host/a=1":               `"/c/host" must be a key, not a folder`,
		"replicas=a,b":           `"/c/replicas" must be a folder, not a key`,
		"replicas/1/host=a":      `the list "/c/replicas" lacks the element 0`,
		"max-conns=1;maxconns=2": `both "/c/max-conns" and "/c/maxconns" match the field MaxConns`,
		"any=1":                  `"/c/any": the type interface {} is not supported`,
	} {
		if _, err := decode(settings{}, "/c/", keysOf(text)); err == nil || err.Error() != want {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(allSettings)
	f.Fuzz(func(t *testing.T, text string) {
		defaults := defaultSettings()
		_, _ = decode(defaults, "/c/", keysOf(text))
		if !reflect.DeepEqual(defaults, defaultSettings()) {
			t.Errorf("the defaults have changed to %+v", defaults)
		}
	})
}
