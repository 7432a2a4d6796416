package bootstrap

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// A member whose data is lost or wrong returns as a new member, because it may have forgotten votes. Its usual flags
// may not allow that: those of the first member would bootstrap a second cluster. So "kvorum rejoin" leaves a request
// in the data directory, which overrides the flags until the member has joined. With --initial-cluster-state=auto, a
// member that was rolled back or removed, or whose log is damaged, leaves the same request.
//
// The request gives up no data. The server first asks the cluster to replace the member, which a quorum has to commit.
// Only then does Adopt set the data aside. Without a quorum the data stay in place, for "kvorum recover".

const (
	rejoinName  = datadir.Rejoin
	stoppedName = datadir.Stopped
)

// rejoinRequest is the content of rejoinName.
type rejoinRequest struct {
	Join    []string `json:"join"`
	Token   string   `json:"join_token,omitempty"`
	Kept    string   `json:"kept"`    // name of the directory for the old data
	Emptied bool     `json:"emptied"` // the old data has been moved to Kept
}

// RejoinCommand returns the command after which the server of a data directory replaces its former self in the
// cluster of the members with these peer URLs.
func RejoinCommand(dataDir string, peerURLs []string) string {
	if absolute, err := filepath.Abs(dataDir); err == nil {
		dataDir = absolute
	}
	return fmt.Sprintf("kvorum rejoin --data-dir %s --join %s", shell.Quote(dataDir),
		shell.Quote(strings.Join(peerURLs, ",")))
}

// rejoinAdvice returns the instructions for a rejoin, as the end of an error message.
func rejoinAdvice(dataDir string, peerURLs []string) string {
	return fmt.Sprintf("run `%s`, and start the server as before", RejoinCommand(dataDir, peerURLs))
}

// RecoverCommand returns the command that creates a new cluster from the data in the directory.
func (d *DataDir) RecoverCommand() string {
	path, err := filepath.Abs(d.Path)
	if err != nil {
		path = d.Path
	}
	return "kvorum recover " + shell.Quote(path)
}

// quorumAdvice says how to continue if no quorum can replace the member of a data directory.
func quorumAdvice(dataDir string) string {
	const advice = "the other members cannot form a quorum, stop all members and run "
	for _, dir := range append([]string{dataDir}, datadir.SetAside(dataDir)...) {
		if d := (DataDir{Path: dir}); isDir(filepath.Join(dir, datadir.Table)) && (d.read() != nil || !d.Identity.Witness) {
			return advice + "`" + d.RecoverCommand() + "`, adding the data directories of the others"
		}
	}
	return advice + "'kvorum recover' with their data directories"
}

// lostAdvice is rejoinAdvice for an empty data directory.
func lostAdvice(dataDir string, peerURLs []string) string {
	return "mount its disk if that is missing, but do not put back an older copy; otherwise " +
		rejoinAdvice(dataDir, peerURLs)
}

// RequestRejoin makes the next server on a data directory join a cluster in place of the member with the same peer
// URLs, and then set its data aside. token may be empty. It returns where the old data will be.
func RequestRejoin(path string, join []string, token string) (kept string, err error) {
	d := &DataDir{Path: datadir.Find(path)}
	if err := d.create(); err != nil {
		return "", err
	}
	defer d.Close()
	r, err := d.requestRejoin(join, token)
	return filepath.Join(d.Path, r.Kept), err
}

func (d *DataDir) requestRejoin(join []string, token string) (rejoinRequest, error) {
	r := rejoinRequest{Join: join, Token: token, Kept: newName(replacedPrefix)}
	if earlier, err := readRejoin(d.Path); err == nil && earlier != nil && !earlier.Emptied {
		r.Kept = earlier.Kept // an interrupted rejoin may already have moved data there
	}
	return r, r.save(d.Path)
}

func (r rejoinRequest) save(dataDir string) error {
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return writeDurably(filepath.Join(dataDir, rejoinName), append(text, '\n'))
}

// readRejoin returns the request in a data directory, or nil.
func readRejoin(dataDir string) (*rejoinRequest, error) {
	name := filepath.Join(dataDir, rejoinName)
	text, exists, err := readMarker(dataDir, rejoinName)
	if !exists {
		return nil, err
	}
	var r rejoinRequest
	if json.Unmarshal(text, &r) != nil || len(r.Join) == 0 || !strings.HasPrefix(r.Kept, replacedPrefix) ||
		filepath.Base(r.Kept) != r.Kept {
		return nil, fmt.Errorf("%s is damaged: run 'kvorum rejoin' again, or delete the file to keep the data", name)
	}
	return &r, nil
}

// rejoins reports whether the server of a data directory is to replace its former self.
func rejoins(dataDir string) bool {
	r, _ := readRejoin(dataDir)
	return r != nil
}

// readUnlessReplaced reads the identity, unless it belongs to data that are to be set aside.
func (d *DataDir) readUnlessReplaced() error {
	if r, _ := readRejoin(d.Path); r != nil && !r.Emptied {
		return nil
	}
	return d.read()
}

// Adopt stores the identity that Begin has returned. It first sets aside the data of a former member, which the cluster
// has replaced by now.
func (d *DataDir) Adopt(o Options, id Identity) error {
	r, err := readRejoin(d.Path)
	switch {
	case err != nil:
	case r != nil && !r.Emptied:
		err = d.empty(r, o.Settings.WALDir, o.Logger)
	case d.Identity.Removed:
		err = d.moveDataAside(newName(replacedPrefix), o.Settings.WALDir, o.Logger)
	}
	if err != nil {
		return err
	}
	return d.SaveIdentity(id)
}

// empty sets the data aside for a rejoin, and records that in the request.
func (d *DataDir) empty(r *rejoinRequest, walDir string, log *slog.Logger) error {
	if err := d.moveDataAside(r.Kept, walDir, log); err != nil {
		return err
	}
	r.Emptied = true
	return r.save(d.Path)
}

// Joined deletes the request to rejoin, if there is one. The member has started with its new identity.
func (d *DataDir) Joined() error { return removeRejoin(d.Path) }

func removeRejoin(dataDir string) error {
	err := os.Remove(filepath.Join(dataDir, rejoinName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, durable.SyncDir(dataDir))
}
