package bootstrap

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/config"
	"github.com/kvorum/kvorum/internal/certificate"
	"github.com/kvorum/kvorum/internal/datamark"
	"github.com/kvorum/kvorum/internal/durable"
	"github.com/kvorum/kvorum/internal/shell"
)

// A member whose data are lost or wrong returns as a new member, because it may have forgotten votes. How it has to
// be started for that would depend on its flags, and those of the first member would bootstrap a second cluster. So
// "kvorum rejoin" leaves a request in the data directory, which overrides the flags until the member has joined.

const (
	rejoinName  = datamark.Rejoin
	stoppedName = datamark.Stopped
)

// rejoinRequest is the content of rejoinName.
type rejoinRequest struct {
	Join    []string `json:"join"`
	Token   string   `json:"join_token,omitempty"`
	Kept    string   `json:"kept"`    // name of the directory for the old data
	Emptied bool     `json:"emptied"` // the old data are there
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

// rejoinAdvice is the end of an error message.
func rejoinAdvice(dataDir string, peerURLs []string) string {
	return fmt.Sprintf("run `%s`, and start the server as before", RejoinCommand(dataDir, peerURLs))
}

// lostAdvice is rejoinAdvice for an empty data directory.
func lostAdvice(dataDir string, peerURLs []string) string {
	return "mount its disk if that is missing, but do not put back an older copy; otherwise " +
		rejoinAdvice(dataDir, peerURLs)
}

// RequestRejoin makes the next server on a data directory set its data aside and join a cluster, in place of the
// member with the same peer URLs. token may be empty. It returns where the old data will be.
func RequestRejoin(path string, join []string, token string) (kept string, err error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return "", fmt.Errorf("create data directory: %w", err)
	}
	d := &DataDir{Path: path}
	if err := d.acquire(); err != nil {
		return "", err
	}
	defer d.Close()
	r, err := d.requestRejoin(join, token)
	return filepath.Join(path, r.Kept), err
}

func (d *DataDir) requestRejoin(join []string, token string) (rejoinRequest, error) {
	r := rejoinRequest{Join: join, Token: token, Kept: replacedPrefix + time.Now().UTC().Format("20060102T150405.000Z")}
	if earlier, err := readRejoin(d.Path); err == nil && earlier != nil && !earlier.Emptied {
		r.Kept = earlier.Kept // it may contain a part of the data already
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
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, nil // what is wrong with the directory is reported when it is opened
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

// Prepare comes before any other use of the data directory. It returns an error if the server must not start. If
// a rejoin was requested, it sets the old data aside and changes the settings so that the server joins.
func Prepare(s *config.Server, log *slog.Logger) error {
	if err := checkEtcdLayout(s.DataDir, log); err != nil {
		return err
	}
	r, err := readRejoin(s.DataDir)
	if err != nil {
		return err
	}
	if r == nil {
		if id, _ := ReadIdentity(s.DataDir); id.Restored && len(s.InitialCluster) <= 1 && !s.PeerTLS.Cluster {
			log.Info("this member bootstraps a restored cluster; run this command on each former member",
				"command", "kvorum rejoin --join "+shell.Quote(strings.Join(s.InitialAdvertisePeerURLs.Strings(), ",")))
		}
		return checkStopped(s.DataDir)
	}
	d := &DataDir{Path: s.DataDir}
	if err := d.acquire(); err != nil {
		return err
	}
	defer d.Close()
	if !r.Emptied {
		if err := d.empty(r, s.WALDir); err != nil {
			return fmt.Errorf("set the old data aside: %w", err)
		}
		if kept := filepath.Join(d.Path, r.Kept); isDir(kept) {
			log.Info("set the old data aside; delete it when this member has joined", "directory", kept)
		}
	} else if d.read() == nil && d.Identity.Started { // the last start ended just before Joined
		return d.Joined()
	}
	s.Join = r.Join
	if r.Token != "" {
		s.JoinToken = r.Token
	} else if a, err := certificate.OpenAuthority(certificate.Dir(d.Path)); err == nil {
		s.JoinToken = a.NewJoinToken(time.Now()).String() // says that the CA is the right one; it is never sent
	}
	return nil
}

// empty moves everything but the certificates and the audit log to r.Kept. It can be repeated after a crash.
func (d *DataDir) empty(r *rejoinRequest, walDir string) error {
	if walDir != "" && !within(d.Path, walDir) {
		if err := moveContent(walDir, r.Kept, func(string) bool { return false }); err != nil {
			return err
		}
	}
	err := moveContent(d.Path, r.Kept, func(name string) bool {
		return slices.Contains([]string{lockName, reserveName, rejoinName, "tls", etcdDir}, name) ||
			strings.HasPrefix(name, "audit")
	})
	if err != nil {
		return err
	}
	r.Emptied = true
	return r.save(d.Path)
}

// within reports whether path is dir or is below it.
func within(dir, path string) bool {
	dir, _ = filepath.Abs(dir)
	path, _ = filepath.Abs(path)
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}

// moveContent moves the entries of a directory into a subdirectory, except those that stay.
func moveContent(dir, subdirectory string, stays func(name string) bool) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool {
		return stays(e.Name()) || datamark.IsEarlierContent(e.Name()) || e.Name() == "lost+found"
	})
	if err != nil || len(entries) == 0 {
		return err
	}
	to := filepath.Join(dir, subdirectory)
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	for _, e := range entries {
		from := filepath.Join(dir, e.Name())
		if separateVolume(from) { // such as a disk for the log: it has to stay in use
			err = moveContent(from, subdirectory, func(string) bool { return false })
		} else {
			err = os.Rename(from, filepath.Join(to, e.Name()))
		}
		if err != nil {
			return err
		}
	}
	return errors.Join(durable.SyncDir(to), durable.SyncDir(dir))
}

// Joined deletes the request to rejoin, if there is one. The member has started with its new identity.
func (d *DataDir) Joined() error {
	err := os.Remove(filepath.Join(d.Path, rejoinName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, durable.SyncDir(d.Path))
}
