package folder

import (
	"fmt"
	"os"
)

// legacyName returns the name in Undo.dir at which version 0.9.0 has kept the journal. Its index has no copies.
func (u Undo) legacyName() string {
	if u.file == "" {
		return ".kvorum-undo"
	}
	return "." + u.file + ".kvorum-undo"
}

// adoptLegacy moves such a journal into the vault, because its rollout may still be running. It can be repeated after a crash.
func (u Undo) adoptLegacy(root *os.Root) (err error) {
	old := &journal{undo: u, root: root}
	if old.dir, err = root.OpenRoot(u.legacyName()); err != nil && !isAbsent(err) {
		return err
	}
	defer old.close()
	if err := old.read(); err != nil {
		return err
	}
	j, err := u.begin(root, old.Trial)
	if err != nil {
		return err
	}
	defer j.close()
	if j != nil {
		if err := j.adopt(old); err != nil {
			return err
		}
	}
	return removeJournal(root, u.legacyName())
}

func (j *journal) adopt(old *journal) error {
	for name, number := range old.Paths {
		if _, isKnown := j.Paths[name]; isKnown {
			continue
		}
		own := len(j.Paths) + 1
		if number == 0 {
			own = 0
		} else if old.stored(name) != nil {
			if err := j.keep(name, own, old.slot(number)); err != nil {
				return fmt.Errorf("saving %s for a rollback: %w", old.slot(number), err)
			}
		}
		j.Paths[name] = own
	}
	j.write()
	for name, number := range old.Paths {
		if info := old.stored(name); info != nil && info.IsDir() {
			j.moveIn(name, old.slot(number))
		}
	}
	return nil
}
