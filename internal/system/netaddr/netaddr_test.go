package netaddr

import "testing"

func TestHosts_AreClassified(t *testing.T) {
	for host, want := range map[string]struct{ public, name bool }{
		"203.0.113.7": {public: true}, "2001:db8::1": {public: true}, "::ffff:100.64.0.1": {},
		"10.0.0.1": {}, "100.100.1.1": {}, "fd00::1": {}, "169.254.0.1": {}, "127.0.0.1": {}, "0.0.0.0": {},
		"m1": {name: true}, "m1.example.com.": {name: true}, "app_store-1": {name: true}, "4f2a": {name: true},
		"localhost": {}, "10.0.0.256": {}, "m1:2380": {}, "https://m1": {}, "": {},
	} {
		if IsPublic(host) != want.public || IsName(host) != want.name {
			t.Errorf("%q: public %v, name %v", host, IsPublic(host), IsName(host))
		}
	}
}
