package netaddr

import "testing"

const addressTable = `00000000000000000000000000000001 01 80 10 80       lo
fd000000000000000000000000000009 03 40 00 80     eth1
fd00000000000000a1b2c3d4e5f60718 02 40 00 01     eth0
fd010000000000000000000000000002 02 40 00 00     eth0
fd000000000000000000000000000003 02 40 00 20     eth0
fd000000000000000000000000000002 02 40 00 00     eth0
fd020000000000000000000000000007 02 40 00 21     eth0
`

func TestLasting_ReplacesATemporaryAddressWithinItsNetwork(t *testing.T) {
	for _, tt := range []struct {
		host, want  string
		isTemporary bool
	}{
		{"fd00::a1b2:c3d4:e5f6:718", "fd00::2", true}, {"fd02::7", "fd02::7", true},
		{"fd00::2", "fd00::2", false}, {"fd00::77", "fd00::77", false}, {"name", "name", false},
	} {
		if got, isTemporary := lastingIn(addressTable, tt.host); got != tt.want || isTemporary != tt.isTemporary {
			t.Errorf("%+v: got %s, %t", tt, got, isTemporary)
		}
	}
}

func FuzzLasting(f *testing.F) {
	f.Add(addressTable, "fd02::7")
	f.Fuzz(func(t *testing.T, table, host string) {
		if got, isTemporary := lastingIn(table, host); !isTemporary && got != host {
			t.Errorf("the lasting address %q was replaced by %q", host, got)
		}
	})
}
