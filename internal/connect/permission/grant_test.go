package permission

import "testing"

func TestSubject_Arguments(t *testing.T) {
	web := RangeSubject("/s/web.", "/s/web0").Named("--service", "web")
	for _, tt := range []struct {
		subject         Subject
		namespace, want string
	}{
		{web, "", "--service web"},
		{web, "/team", "/team/s/web. /team/s/web0"},
		{PrefixSubject("a b/").Named("--lock", "a b"), "", "--lock 'a b'"},
		{PrefixSubject("a b/").Named("--lock", "a b"), "/team/", "'/team/a b/' --prefix"},
		{PrefixSubject(""), "", "'' --prefix --all-keys"},
		{PrefixSubject("-a"), "", "--prefix -- -a"},
		{KeySubject("-a"), "", "-- -a"},
		{KeySubject("-a"), "/team/", "/team/-a"},
	} {
		if got := tt.subject.Arguments(tt.namespace); got != tt.want {
			t.Errorf("%+v in the namespace %q: %s, want %s", tt.subject, tt.namespace, got, tt.want)
		}
	}
}
