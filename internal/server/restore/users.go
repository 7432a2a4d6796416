package restore

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// The users of an earlier state would bring back access that was withdrawn since, or even disable authentication. So a restore uses the
// newest saved users, roles and administrative records, if they have authentication enabled.
//
// Otherwise, and with ArchiveOptions.OldUsers, it uses those of the restored state, and warns of the access that they bring back. A
// change of users or roles has no store revision. Each file contains all users and roles as of its saving, so several files may fit the
// restored revision. The latest of them with authentication enabled is used, so that this ambiguity never brings back revoked access.

// users are the users and roles in a file.
type users struct {
	file  *etcdfile.File
	saved time.Time

	enabled  bool
	revision uint64
	users    []state.User
	roles    []state.Role
	records  []state.AdminRecord
}

func readUsers(b archive.Backup, f *etcdfile.File) (*users, error) {
	u := &users{file: f, saved: b.Time}
	return u, etcdsnapshot.LoadUsers(f, u)
}

// SetUsers implements etcdsnapshot.UsersTarget.
func (u *users) SetUsers(enabled bool, revision uint64, users []state.User, roles []state.Role) error {
	u.enabled, u.revision, u.users, u.roles = enabled, revision, users, roles
	return nil
}

// SetAdminRecords implements etcdsnapshot.AdminTarget. It keeps the records that concern access.
func (u *users) SetAdminRecords(records []state.AdminRecord) error {
	u.records = slices.DeleteFunc(records, func(r state.AdminRecord) bool { return r.Kind == state.DamagedBackupKind })
	return nil
}

// chooseUsers sets the users of a selection, and its warning. following are the files of changes after p.whole.
func (d *download) chooseUsers(p *selection, following []archive.Backup, all archive.Content) error {
	certain, err := readUsers(p.wholeName, p.whole)
	if err != nil {
		return err
	}
	chosen, last := certain, certain
	var warnings []string
	for _, x := range following {
		// With --revision, any time at which that revision was the newest fits.
		partial := len(p.changes) > 0 && p.changes[len(p.changes)-1].name == x
		if !partial && (d.o.Revision == 0 || !d.o.At.IsZero()) {
			break
		}
		u, err := d.usersOf(p, x)
		if err != nil {
			break // ignore the error: the user may be restoring an earlier state because this file is damaged
		}
		if last = u; u.enabled || !chosen.enabled {
			chosen = u
		}
		if x.Revision > p.revision {
			break
		}
	}
	if p.users = chosen.file; chosen.revision != certain.revision || chosen.enabled != certain.enabled {
		warnings = append(warnings, fmt.Sprintf("Users or roles changed close to the restored state. They are "+
			"restored as of %s; --at %q restores those from before.", localTime(chosen.saved),
			certain.saved.Local().Format(time.RFC3339Nano)))
	}

	newest, err := d.newestUsers(p, all, last)
	switch {
	case err != nil && !d.o.OldUsers:
		return fmt.Errorf("read the newest users and roles (--old-users restores without them): %w", err)
	case err != nil:
		newest = chosen
		warnings = append(warnings, fmt.Sprintf("The newest users and roles cannot be read (%v). Check whether "+
			"authentication is enabled, and whether removed users exist again.", err))
	case newest.enabled && !d.o.OldUsers:
		if p.users = newest.file; !certain.enabled || certain.revision != newest.revision {
			p.usersSaved = newest.saved
		}
		return d.ctx.Err()
	}
	p.warning = strings.Join(append(warnings, chosen.reopens(newest)...), "\n")
	return d.ctx.Err()
}

// newestUsers returns the users in the newest undamaged file, or known if that file is not later. It skips damaged files, because
// they may be the reason for restoring an earlier state.
func (d *download) newestUsers(p *selection, all archive.Content, known *users) (*users, error) {
	for {
		newest := newestFile(all)
		if !newest.Time.After(known.saved) {
			return known, nil
		}
		if u, err := d.usersOf(p, newest); !archive.IsDamage(err) {
			return u, err
		}
		isDamaged := func(b archive.Backup) bool { return b == newest }
		all.Backups = slices.DeleteFunc(slices.Clone(all.Backups), isDamaged)
		all.Changes = slices.DeleteFunc(slices.Clone(all.Changes), isDamaged)
	}
}

// usersOf returns the users in a file, which it fetches unless the selection has it.
func (d *download) usersOf(p *selection, b archive.Backup) (*users, error) {
	if i := slices.IndexFunc(p.changes, func(s step) bool { return s.name == b }); i >= 0 {
		return readUsers(b, p.changes[i].from)
	}
	d.total = max(d.total, d.read+b.Size)
	f, err := d.add(b)
	if err != nil {
		return nil, err
	}
	return readUsers(b, f)
}

// newestFile returns the file with the newest users.
func newestFile(all archive.Content) archive.Backup {
	newest, _ := all.Newest(time.Time{})
	if n := len(all.Changes); n > 0 {
		if x := all.Changes[n-1]; cmp.Or(cmp.Compare(x.Revision, newest.Revision), x.Time.Compare(newest.Time)) >= 0 {
			return x
		}
	}
	return newest
}

// reopens returns a warning for each kind of access that restoring u may grant, although the state later denies it.
func (u *users) reopens(later *users) (lines []string) {
	if later.enabled && !u.enabled {
		lines = append(lines, "Authentication is DISABLED in the restored state, because it was enabled later. "+
			"Enable it before clients can reach the server: kvorum auth enable")
	}
	if names := missingIn(later.users, u.users, func(x state.User) string { return x.Name }); names != "" {
		lines = append(lines, "These users were removed or changed later, and have their former passwords and roles "+
			"again: "+names)
	}
	if names := missingIn(later.roles, u.roles, func(x state.Role) string { return x.Name }); names != "" {
		lines = append(lines, "These roles were removed or changed later, and have their former permissions again: "+
			names)
	}
	// Administrative records, such as suspensions, restrict access. So the risk here is a later record that u lacks.
	if names := missingIn(u.records, later.records, recordName); names != "" {
		lines = append(lines, "These administrative records were added or changed later, and are not restored: "+names)
	}
	return lines
}

func recordName(r state.AdminRecord) string { return r.Kind + " " + r.Name }

// missingIn returns the quoted names of the wanted elements that are not in a list, or differ there.
func missingIn[T any](list, wanted []T, name func(T) string) string {
	byName := map[string]T{}
	for _, x := range list {
		byName[name(x)] = x
	}
	var names []string
	for _, x := range wanted {
		if !reflect.DeepEqual(x, byName[name(x)]) {
			names = append(names, fmt.Sprintf("%q", name(x)))
		}
	}
	return strings.Join(names, ", ")
}

func localTime(t time.Time) string { return t.Local().Format(time.DateTime) }
