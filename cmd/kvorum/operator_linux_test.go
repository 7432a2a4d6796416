//go:build process

package main

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
)

// expect runs a command line, whose output and errors must contain a text.
func (term terminal) expect(line, want string) {
	term.t.Helper()
	if out, _ := term.try("(" + line + ") 2>&1"); !strings.Contains(out, want) {
		term.t.Errorf("%s: the output lacks %q:\n%s", line, want, out)
	}
}

func TestSnapshotSave_WritesToPipes(t *testing.T) {
	term := newTerminal(t)
	term.run(`kvorum put a 1`)
	for _, line := range []string{
		`kvorum snapshot save - && test ! -e ./-`,
		`ln -s /proc/self/fd/1 stdout && kvorum snapshot save stdout && test -L stdout`,
		`kvorum snapshot save /dev/fd/3 3>descriptor.db >&2 && cat descriptor.db`,
		`mkfifo pipe && { kvorum snapshot save pipe >&2 & } && timeout 60 cat pipe && wait $! && test -p pipe`,
	} { // two snapshots differ if the leader has recorded anything between them
		hash := etcdfile.NewStreamHash()
		size, _ := hash.Write([]byte(term.run(line)))
		if err := hash.Check(); err != nil || size == 0 {
			t.Errorf("%s: %d bytes: %v", line, size, err)
		}
	}
	term.run(`kvorum backup now && kvorum backup download - >downloaded.db && kvorum snapshot status downloaded.db`)
	term.expect(`kvorum snapshot save - -w json`, "cannot have both")
	term.expect(`timeout -s KILL 60 timeout 1 kvorum snapshot save pipe; echo exit $?`, "exit 124") // it has no reader
	term.expect(`kvorum snapshot save - | kvorum snapshot status /dev/stdin`, "it is a pipe")
	term.expect(`kvorum snapshot restore pipe --data-dir new`, "it is a pipe")
	term.expect(`kvorum snapshot restore backups --data-dir new`, "kvorum restore")
}

func TestRestore_ReadsOneBackupFile(t *testing.T) {
	term := newTerminal(t)
	term.run(`kvorum put a 1 && kvorum backup now && cp "$(ls backups/*.db.zst | tail -1)" one.db.zst && gzip -k one.db.zst`)
	term.expect(`kvorum snapshot status one.db.zst -w json`, `"revision":2,`)
	term.expect(`kvorum snapshot restore one.db.zst --data-dir first`, "Restored one.db.zst")
	term.expect(`kvorum restore one.db.zst --data-dir second`, "Restored revision 2,")
	term.expect(`kvorum restore one.db.zst --data-dir second --revision 1`, "only one state")
	term.expect(`kvorum restore one.db.zst.gz --data-dir second`, "compressed with gzip")
}

func TestRestore_WarnsOfANewCABeforeItWrites(t *testing.T) {
	term := newTerminal(t)
	term.run(`kvorum backup now`)
	term.expect(`kvorum restore backups --data-dir new >out 2>&1; head -1 out`, "--authority-file")
	term.expect(`kvorum restore backups --data-dir new --authority-file missing.pem`, "missing.pem")
	term.expect(`kvorum restore backups --data-dir new --authority-file $DATA/tls/authority.pem >out 2>&1; head -1 out`, "Restored revision")
	term.run(`kvorum restore backups --data-dir kept --authority-file $DATA/tls/authority.pem && cmp kept/tls/ca.crt $DATA/tls/ca.crt`)
}

func TestNewMember_GetsTheSettings(t *testing.T) {
	term := newTerminal(t)
	term.expect(`kvorum join-token --data-dir $DATA`, " --backup-to="+term.dir+"/backups --join ")
	term.expect(`kvorum member add m2 --learner --peer-urls https://$FREE`, "KVORUM_BACKUP_TO=\""+term.dir+"/backups\"\nETCD_NAME=\"m2\"\n")
}
