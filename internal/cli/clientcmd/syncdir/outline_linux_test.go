package syncdir

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// The sample and its two places are those of commit 709e6f31, which every later version must read.
func TestStoredOutline_RemainsReadable(t *testing.T) {
	const sample = `{"history":"01000000000000000000000000000000","keys":[3140320430]}`
	check := func(o output) {
		got := (&job{outputs: []output{o}}).loadOutline(t.Errorf)
		if got.Lineage != (lineage.ID{1}) || !slices.Equal(got.Keys, []uint32{3140320430}) {
			t.Errorf("%s has the outline %v", o.path(), got)
		}
	}
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/.kvorum-release", []byte(sample), 0o600))
	check(&directory{name: dir})
	must(t, os.WriteFile(dir+"/conf", nil, 0o600))
	durable.Replacer{}.SetAttribute(dir+"/conf", "user.kvorum.release", sample)
	if durable.Attribute(dir+"/conf", "user.kvorum.release") == "" {
		t.Skip("the file system has no extended attributes")
	}
	check(&file{name: dir + "/conf"})
}

// The sample has the field that version 0.10.0 has added.
func TestLoadOutline_IgnoresAnotherFolder(t *testing.T) {
	const sample = `{"keys":[3140320430],"folder":"faad34b16f14cf0f"}`
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/.kvorum-release", []byte(sample), 0o600))
	must(t, os.WriteFile(dir+"/conf", nil, 0o600))
	outputs := []output{&directory{name: dir}}
	durable.Replacer{}.SetAttribute(dir+"/conf", outlineAttribute, `{"keys":[3140320430]}`) // as version 0.9.0 does
	durable.Replacer{}.SetAttribute(dir+"/conf", originAttribute, string(originOf(lineage.ID{1}, []string{"/c/"})))
	if durable.Attribute(dir+"/conf", originAttribute) != "" {
		outputs = append(outputs, &file{name: dir + "/conf"})
	}
	for _, o := range outputs {
		own, other := job{outputs: []output{o}, prefixes: []string{"/c/"}}, job{outputs: []output{o}, prefixes: []string{"/d/"}}
		outline := own.loadOutline(t.Errorf)
		if outline.IsZero() || !other.loadOutline(t.Errorf).IsZero() {
			t.Errorf("the record of %s does not apply to exactly its folder", o.path())
		}
		must(t, other.storeOutline(outline))
		if !own.loadOutline(t.Errorf).IsZero() {
			t.Errorf("the new record of %s applies to another folder", o.path())
		}
	}
}

func TestLoadOutline_WarnsOfDamage(t *testing.T) {
	dir, warned := t.TempDir(), false
	must(t, os.WriteFile(filepath.Join(dir, outlineFile), []byte(`{"keys":[1,`), 0o600))
	j := job{outputs: []output{&directory{name: dir}}}
	if got := j.loadOutline(func(string, ...any) { warned = true }); !got.IsZero() || !warned {
		t.Errorf("got %v, warned: %t", got, warned)
	}
}

func TestSync_KeepsALostReleaseWithoutReports(t *testing.T) {
	for name, accept := range map[string]func(s *site, dir string){
		"most keys return":         func(s *site, _ string) { s.write(txn.Put("/c/b", nil, 0)) },
		"a release changes no key": func(s *site, _ string) { s.add("/c/") },
		"the operator overrides it": func(s *site, dir string) {
			must(s.t, os.Remove(filepath.Join(dir, outlineFile)))
			s.restart(false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			agent := func(s *site) func(context.Context) {
				sy := &syncer{cmd: &cobra.Command{}}
				sy.cmd.SetErr(io.Discard)
				must(s.t, sy.configure([]string{s.Prefix, dir}))
				return func(ctx context.Context) { _ = sy.subscriber.Run(ctx, s.Store, s.Timeout) }
			}
			withSite(t, agent, func(t *testing.T, s *site) {
				want := func(value string) {
					t.Helper()
					time.Sleep(2*retryInterval + time.Second/3)
					if got, _ := os.ReadFile(dir + "/a"); string(got) != value {
						t.Fatalf("the machine has %q, want %q", got, value)
					}
				}
				s.add("/c/", "b", "c")
				want("good")
				s.replace("stray", 0)
				want("good")
				s.restart(true)
				want("good")
				accept(s, dir)
				want("stray")
			})
		})
	}
}
