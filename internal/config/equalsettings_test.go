package config

import (
	"encoding/json"
	"strings"
	"testing"

	_ "github.com/kvorum/kvorum/internal/testenv"
)

// selectFrom returns the changed settings of a member with these flags, after they have traveled as JSON.
func selectFrom(t *testing.T, flags ...string) (*Server, []EqualSetting, string) {
	t.Helper()
	member, _, err := Parse(append(flags, "--data-dir=d"), nil, "kvorum")
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]any{}
	for _, e := range member.Effective() {
		values[e.Name] = e.Value
	}
	text, _ := json.Marshal(values)
	if err := json.Unmarshal(text, &values); err != nil {
		t.Fatal(err)
	}
	all, warning := SelectEqualSettings(values)
	return member, ChangedEqualSettings(all), warning
}

func TestVariables_ReproduceTheSettings(t *testing.T) {
	member, all, warning := selectFrom(t, "--quota-backend-bytes=8GiB", "--election-timeout=2500", "--enable-v2=false",
		"--auto-compaction-retention=72h", "--auto-compaction-when-full=false", "--audit-log=writes", "--backup-keep-age=30",
		"--backup-recipients=age1a,age1b", "--backup-interval=90m", `--backup-to=/mnt/it's "a" $b\ `+"`c`")
	var file strings.Builder
	for _, s := range all {
		file.WriteString(s.Variable() + "\n")
	}
	variables, _, err := ParseVariables("etcd.conf", []byte(file.String()))
	if err != nil || warning != "" {
		t.Fatal(err, warning)
	}
	joiner, notes, err := Parse([]string{"--data-dir=d"}, variables.Env, "kvorum")
	if changes := Changes(member, joiner); err != nil || len(notes)+len(changes) > 0 {
		t.Errorf("%v, notes %v, differences %v, from:\n%s", err, notes, changes, &file)
	}
}

func TestSelect_OmitsDefaultsLocalSettingsAndPasswords(t *testing.T) {
	_, all, warning := selectFrom(t, "--name=m1", "--join-token=secret", "--max-txn-ops=2048",
		"--backup-to=s3://bucket/a?endpoint=https://user:secret@s3.example.com")
	if len(all) > 0 || !strings.Contains(warning, "--backup-to") {
		t.Errorf("selected %v, with the warning %q", all, warning)
	}
}

func TestAutoCompactionWhenFull_IsOffUnderEtcdsName(t *testing.T) {
	for _, c := range []struct {
		called, flag string
		want         bool
	}{{"kvorum", "--name=a", true}, {"etcd", "--name=a", false}, {"etcd", "--auto-compaction-when-full", true}} {
		s, _, err := Parse([]string{"--data-dir=d", c.flag}, nil, c.called)
		if err != nil || s.AutoCompaction.WhenFull != c.want {
			t.Errorf("%s %s: %t, %v", c.called, c.flag, s.AutoCompaction.WhenFull, err)
		}
	}
}
