package archive

import (
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/testenv"
)

// destination is a model of an archive, to which copies of one cluster write. A file is saved each second.
type destination struct {
	t       *testing.T
	files   map[string]int64
	data    map[string]string // of the copy that has saved each file
	now     time.Time
	writers byte
}

// copyOfCluster has one letter of data for each revision.
type copyOfCluster struct {
	d      *destination
	data   string
	writer lineage.ID
	claim  Claim
	last   Backup
}

func newCluster(t *testing.T) *copyOfCluster {
	d := &destination{t: t, files: map[string]int64{}, data: map[string]string{}, now: noon}
	c := (&copyOfCluster{d: d, data: "."}).started()
	c.save("")
	c.backUp()
	return c
}

func (d *destination) list() Content { return complete(d.files, d.now) }

func (d *destination) add(b Backup, data string) {
	for _, name := range append(b.labels(), b.name(), b.name()+sumSuffix) {
		d.files[name] = 1
	}
	d.data[b.name()] = data
}

func (d *destination) tick() time.Time {
	d.now = d.now.Add(time.Second)
	return d.now
}

// restorable returns the data that each branch restores, sorted.
func (d *destination) restorable() (all []string) {
	d.t.Helper()
	content := d.list()
	for _, branch := range content.Branches() {
		own, err := content.Select(branch.Name)
		must(d.t, err)
		base, _ := own.Newest(time.Time{})
		data := d.data[base.name()]
		for _, x := range own.Continue(base) {
			data += d.data[x.name()][len(data):]
		}
		all = append(all, data)
	}
	slices.Sort(all)
	return all
}

func (d *destination) expect(want ...string) {
	d.t.Helper()
	if got := d.restorable(); !slices.Equal(got, want) {
		d.t.Errorf("the branches restore %q, want %q", got, want)
	}
	if _, err := d.list().Select(""); (err != nil) != (len(want) > 1) {
		d.t.Errorf("without a choice: %v", err)
	}
}

// started returns the cluster after a start from its disk, or from a copy of it.
func (c *copyOfCluster) started() *copyOfCluster {
	c.d.writers++
	return &copyOfCluster{d: c.d, data: c.data, writer: lineage.ID{c.d.writers}}
}

func (c *copyOfCluster) has(x Backup) (same, known bool) {
	return strings.HasPrefix(c.data, c.d.data[x.name()]), true
}

func (c *copyOfCluster) resume() (err error) {
	all := c.d.list()
	c.claim, err = all.Claim(Cluster{
		Lineage: lineageOf("a", 0), Revision: int64(len(c.data)), Compare: c.has, Writer: c.writer,
	})
	if own := c.claim.Select(all).Changes; err == nil && len(own) > 0 {
		if same, _ := c.has(own[len(own)-1]); same {
			c.last = own[len(own)-1]
		}
	}
	return err
}

// prepare makes changes, and returns the function that saves them.
func (c *copyOfCluster) prepare(changes string) (save func()) {
	c.d.t.Helper()
	if c.data += changes; c.claim == (Claim{}) {
		must(c.d.t, c.resume())
	}
	x := Backup{Time: c.d.tick(), Revision: int64(len(c.data)), After: c.last.Revision}
	if x.Hash = crc32.ChecksumIEEE([]byte(c.data)); x.After == 0 {
		x.After, x.Begins = x.Revision, true
	}
	x, data := c.claim.Tag(x), c.data
	c.last = x
	return func() { c.d.add(x, data) }
}

func (c *copyOfCluster) save(changes string) { c.prepare(changes)() }

func (c *copyOfCluster) backUp() {
	c.d.add(c.claim.Tag(Backup{Time: c.d.tick(), Revision: int64(len(c.data))}), c.data)
}

func (c *copyOfCluster) hasRival() bool {
	_, found := c.claim.Rival(c.d.list(), c.d.now)
	return found
}

func TestBranches_SeparateAClone(t *testing.T) {
	c := newCluster(t)
	c.save("ab")
	original, clone := c.started(), c.started()
	original.save("")
	clone.save("")
	c.d.expect(".ab")

	clone.save("XY")
	clone.backUp()
	original.save("cdef")
	c.d.expect(".abXY", ".abcdef")
	if !original.hasRival() || !clone.hasRival() {
		t.Error("a writer does not notice the other")
	}

	names := func() string { return fmt.Sprint(c.d.list().Branches()[0].Name, c.d.list().Branches()[1].Name) }
	before := names()
	original.started().save("g")
	c.d.expect(".abXY", ".abcdefg")
	if names() != before {
		t.Errorf("a restart has renamed the branches from %s to %s", before, names())
	}
}

func TestClaim_RejectsACopyThatIsBehind(t *testing.T) {
	c := newCluster(t)
	c.save("ab")
	reverted := c.started()
	c.save("cd")
	if err := reverted.resume(); !errors.Is(err, ErrBehind) {
		t.Errorf("without changes of its own: %v", err)
	}
	reverted.save("X")
	c.d.expect(".abX", ".abcd")
}

func TestClaim_AdoptsALateFile(t *testing.T) {
	c := newCluster(t)
	late := c.prepare("ab")
	next := c.started()
	next.save("c")
	late()
	must(t, next.resume())
	if !next.claim.Relinks() || next.hasRival() {
		t.Errorf("the late file is not adopted: %+v", next.claim)
	}
	next.save("d")
	c.d.expect(".abcd")
}

func TestClaim_ExpiresAForkOnlyAfterItHasEnded(t *testing.T) {
	c := newCluster(t)
	original, clone := c.started(), c.started()
	original.save("")
	clone.save("XY")
	original.save("abc")
	original.backUp()
	expired := func(later time.Duration) (data []string) {
		for _, b := range original.claim.expired(c.d.list(), Retention{Count: 1}, c.d.now.Add(later)) {
			data = append(data, c.d.data[b.name()])
		}
		slices.Sort(data)
		return slices.Compact(data)
	}
	if got := expired(0); !slices.Equal(got, []string{".abc"}) {
		t.Errorf("while the clone may run, deletes files with %q", got)
	}
	if got := expired(2 * otherHistoryAge); !slices.Equal(got, []string{".", ".XY", ".abc"}) {
		t.Errorf("after it has ended, deletes files with %q", got)
	}
}

// However copies of a cluster start and save, the branches are exactly their newest states.
func TestBranches_NeverMixCopies(t *testing.T) {
	for seed := range uint64(testenv.ByTier(10, 100, 10_000)) {
		random := rand.New(rand.NewPCG(seed, 0))
		copies := []*copyOfCluster{newCluster(t)}
		for step := range 20 {
			i := random.IntN(len(copies))
			switch random.IntN(6) {
			case 0:
				copies = append(copies, copies[i].started())
			case 1:
				copies[i] = copies[i].started()
			case 2:
				copies[i].save(string(rune('A' + step)))
				copies[i].backUp()
			default:
				copies[i].save(strings.Repeat(string(rune('A'+step)), 1+random.IntN(3)))
			}
		}
		var want []string
		for _, c := range copies {
			continued := func(o *copyOfCluster) bool { return o.data != c.data && strings.HasPrefix(o.data, c.data) }
			if !slices.ContainsFunc(copies, continued) {
				want = append(want, c.data)
			}
		}
		slices.Sort(want)
		if copies[0].d.expect(slices.Compact(want)...); t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

func TestArchive_DeletesLinks(t *testing.T) {
	inEachStore(t, func(t *testing.T, location string) {
		a := open(t, Options{Location: location})
		claim, err := Content{}.Claim(Cluster{Lineage: lineageOf("a", 0), Writer: lineage.ID{1}})
		must(t, err)
		var saved []Backup
		for i := range 3 {
			b, err := a.Save(t.Context(), claim.Tag(Backup{Time: noon, Revision: int64(i)}), writes([]byte("content")))
			must(t, err)
			saved = append(saved, b)
		}
		if all := list(t, a); !slices.Equal(all, saved) {
			t.Errorf("listed %+v, want %+v", all, saved)
		}
		// An earlier version deletes a backup and leaves its link.
		must(t, a.Delete(t.Context(), Backup{Time: noon, History: claim.id}))
		must(t, a.PruneFor(t.Context(), claim, Retention{Count: 1}, noon.Add(2*unfinishedAge)))
		if left := files(t, a); len(left) != 4 || !slices.Contains(left, saved[2].linkName()) {
			t.Errorf("left: %v", left)
		}
	})
}

// The names of links are a stored format.
func TestParseLink_ReadsStoredNames(t *testing.T) {
	const (
		file   = "20261222T151626.123Z-r4711.db.zst.by-01000000000000000000000000000000"
		suffix = ".history"
	)
	for name, want := range map[string]link{
		file + suffix: {writer: lineage.ID{1}},
		file + "-after-02000000000000000000000000000000-4700" + suffix: {lineage.ID{1}, lineage.ID{2}, 4700},
	} {
		if b, ok := parseLink(name); !ok || b.Revision != 4711 || b.link != want {
			t.Errorf("%s: got %+v, %v", name, b, ok)
		}
	}
}

func FuzzParseLink(f *testing.F) {
	f.Add(Backup{Time: noon, Revision: 7, link: link{writer: lineage.ID{1}}}.linkName())
	f.Add(Backup{Time: noon, Revision: 7, After: 5, link: link{lineage.ID{1}, lineage.ID{2}, 5}}.linkName())
	f.Fuzz(func(t *testing.T, name string) {
		_, isLink := parseLink(name)
		_, isTag := parseTag(name)
		if _, isBackup := parseName(name); isLink && (isTag || isBackup) {
			t.Errorf("%q is a link, and also a tag or a backup", name)
		}
	})
}
