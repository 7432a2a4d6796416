package netaddr

import (
	"strings"
	"testing"
)

const routes = `Iface	Destination	Gateway 	Flags	RefCnt	Use	Metric	Mask		MTU	Window	IRTT
docker0	000011AC	00000000	0001	0	0	0	0000FFFF	0	0	0
wlan0	00000000	010200C0	0003	0	0	600	00000000	0	0	0
eth0	00000000	010200C0	0003	0	0	100	00000000	0	0	0
`

func TestDefaultInterface_HasTheDefaultRouteWithTheLowestMetric(t *testing.T) {
	withoutDefault, _, _ := strings.Cut(routes, "wlan0")
	for table, want := range map[string]string{routes: "eth0", withoutDefault: "", "": ""} {
		if got := defaultInterface(table); got != want {
			t.Errorf("got %q, want %q in:\n%s", got, want, table)
		}
	}
}

func FuzzDefaultInterface(f *testing.F) {
	f.Add(routes)
	f.Fuzz(func(t *testing.T, table string) {
		if name := defaultInterface(table); !strings.Contains(table, name) {
			t.Errorf("%q is not in the table", name)
		}
	})
}
