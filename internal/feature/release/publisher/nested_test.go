package publisher

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// dbKeys are the values of the two keys of the subfolder.
type dbKeys [2]int

func (k dbKeys) below(prefix string) string {
	return fmt.Sprintf("%shost=%d %[1]sport=%[3]d", prefix, k[0], k[1])
}

// An outerRelease is the model of what a release of the outer folder has done in the subfolder.
type outerRelease struct {
	before, after dbKeys
	isMerge       bool // the subfolder had releases of its own
}

// undo returns the keys after a rollback of some releases, and false if that must fail.
func (k dbKeys) undo(releases []outerRelease) (dbKeys, bool) {
	for n := len(releases) - 1; n >= 0; n-- {
		for i, r := 0, releases[n]; i < len(k); i++ {
			if k[i] == r.after[i] {
				k[i] = r.before[i]
			} else if !r.isMerge && r.before[i] != r.after[i] {
				return k, false
			}
		}
	}
	return k, true
}

// Two teams release a folder and its subfolder in a random order, and then the outer one rolls back.
func TestNestedFolders_FollowTheModel(t *testing.T) {
	first := testenv.Seed(t)
	for i := range testenv.ByTier[uint64](15, 60, 2000) {
		t.Run(fmt.Sprint(first+i), func(t *testing.T) {
			withSubfolder(t, func(t *testing.T, f, db fixture) {
				random := rand.New(rand.NewPCG(first+i, 0))
				var file, stored dbKeys
				var isSplit bool
				releases := []outerRelease{{}}
				f.publish("a=0 " + file.below("db/"))
				for value := 1; value < 6; value++ {
					before, key := stored, random.IntN(2)
					switch action := random.IntN(4); action {
					case 0, 1: // the outer team runs its pipeline, with or without an edit of the subfolder
						if action == 0 || !isSplit {
							file[key], stored[key] = value, value
						}
						f.publish(fmt.Sprint("a=", value, " ", file.below("db/")))
						releases = append(releases, outerRelease{before, stored, isSplit})
					case 2, 3: // the inner team releases a hotfix, and may roll it back
						stored[key], isSplit = value, true
						db.publish(stored.below(""))
						if action == 3 {
							must(t, db.rollBack(0))
							stored = before
						}
					}
					equal(t, db.content(), stored.below(""))
				}
				to := 1 + random.IntN(len(releases))
				if want, ok := stored.undo(releases[to:]); ok {
					must(t, f.rollBack(int64(to)))
					stored = want
				} else {
					wantError(t, f.rollBack(int64(to)), "has changed it again")
				}
				equal(t, db.content(), stored.below(""))
			})
		})
	}
}

func TestMerge_AnUnchangedFileLeavesARollbackAfterAnEarlierVersion(t *testing.T) {
	withSubfolder(t, func(t *testing.T, f, db fixture) {
		f.publish("a=1 db/host=1")
		db.publish("host=2")
		f.publish("a=2 db/host=2")
		r := f.currentRecord()
		r.Merge = nil
		f.store.Write(f.putRecord(r))
		must(t, db.rollBack(0))
		f.publish("a=2 db/host=2")
		equal(t, db.content(), "host=1")
	})
}

func TestDiff_ShowsChangesFromBeforeTheReleasesOfASubfolder(t *testing.T) {
	withSubfolder(t, func(t *testing.T, f, db fixture) {
		f.publish("db/host=1 db/port=1")
		f.publish("db/host=2 db/port=1")
		db.publish("host=2 port=2")
		differences, err := f.Diff(t.Context(), 1, 2)
		must(t, err)
		equal(t, fmt.Sprintf("%s", differences), "[{db/host 1 2}]")
	})
}
