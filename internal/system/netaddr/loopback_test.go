package netaddr

import "testing"

func TestOnly(t *testing.T) {
	local := []string{"http://localhost:2379", "https://127.0.0.2:2380", "http://[::1]:2379", "http://[::ffff:127.0.0.1]:2379", "unix:///run/kvorum", "unixs://localhost:1"}
	for _, u := range local {
		if !OnlyLoopback(u) {
			t.Errorf("%s is not local", u)
		}
	}
	for _, u := range []string{"http://10.0.0.1:2379", "http://m1:2379", "http://0.0.0.0:2379", "https://[fd00::1]:2380", "http://127.0.0.1.example.com", "http://%"} {
		if OnlyLoopback(u) || OnlyLoopback(append(local, u)...) {
			t.Errorf("%s is local", u)
		}
	}
	if !OnlyLoopback(local...) {
		t.Error("several local URLs are not local")
	}
}
