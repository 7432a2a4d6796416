package bootstrap

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/system/fileio"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// formatVersion is the newest supported format of a data directory. A member rejects a newer one without changing it.
// Format 2 adds the fields Unfinished and Restored, format 3 Witness, and format 4 Replica. A directory uses the
// oldest format that has all its fields, so that older versions can open it whenever possible.
const formatVersion = 4

// DataDir is the data directory of a member, locked while it is open:
//
//	LOCK            id of the process that holds the lock
//	identity.json   the Identity; written before anything else
//	tls/            certificates that the cluster has made itself
//	local-login     where commands on this machine log in with those
//	initial-root-password  the password that the bootstrap has generated
//	wal/            the write-ahead log
//	synced          how far the log was synced
//	table/          the state: keys, leases, members
//	table.damaged/  the table that the last repair has replaced
//	received/       snapshots that an earlier version has received and not restored
//	reserve         space for a start on a full disk
//	audit.log       the audit log, if it is enabled and has no other place
//	snap            marks etcd's layout: see datadir.Find
type DataDir struct {
	Path     string   // the directory with these files, as datadir.Find returns it
	Identity Identity // zero if the directory is new

	lock       *os.File
	lockBefore *string // the lock file's previous content, which Close restores; nil if this process has not written the file
}

// Identity is the member and the cluster that a data directory belongs to.
type Identity struct {
	Format  int    `json:"format"`
	Cluster uint64 `json:"cluster_id,string"`
	Member  uint64 `json:"member_id,string"`

	// Started is set once the first log and table are on disk. If the log is
	// empty after that, it was lost: the member may have voted and acknowledged
	// writes, so it must not start without it.
	Started bool `json:"started"`

	// Unfinished is set while Fill writes the table.
	Unfinished bool `json:"unfinished,omitempty"`

	// Replaced names the subdirectory to which SetAside has moved the earlier content. It is set only while
	// Unfinished is.
	Replaced string `json:"replaced,omitempty"`

	// Restored is set by Fill, until the first start is complete. That start only creates the log, and does not
	// bootstrap a cluster.
	Restored bool `json:"restored,omitempty"`

	// Converted is set while Restored is, if the member continues an etcd member with the same IDs. Its table is
	// empty if another member has taken over the cluster.
	Converted bool `json:"converted,omitempty"`

	// Source is set while Converted is, if the table is empty. It is the peer URL of the member that was found running
	// after the takeover.
	Source string `json:"source,omitempty"`

	// Joined is set if the member has added itself to its cluster. Such a member
	// requests its promotion once it has all data, unless it is a spare or a read replica.
	Joined bool `json:"joined,omitempty"`

	// Others are the members of the cluster that this one has joined, as they were then: ID=URL, separated by
	// commas. It connects to them to receive its first data, because they may be unable to connect to it.
	Others string `json:"others,omitempty"`

	// Host is the address at which the cluster knows a member that has chosen it without a setting. Package config reads
	// it too.
	Host string `json:"host,omitempty"`

	// Removed is set when the removal of the member from its cluster is
	// confirmed (see replica.Status.RemovalConfirmed). It cannot start again.
	Removed bool `json:"removed,omitempty"`

	// Forced is set once --force-new-cluster has taken effect, until a start
	// without the flag. While it is set, the flag does nothing: it must not drop
	// members that have joined since.
	Forced bool `json:"forced,omitempty"`

	// ForcedAt holds the peer URLs of the last start while Forced is set. They distinguish the member from a clone.
	ForcedAt string `json:"forced_at,omitempty"`

	// Certified is set while the member uses certificates that its cluster issues. If they are lost, it must not
	// continue without TLS.
	Certified bool `json:"certified,omitempty"`

	// Witness is set if the member has a vote and no data.
	Witness bool `json:"witness,omitempty"`

	// Replica is set if the member has data and never gets a vote.
	Replica bool `json:"replica,omitempty"`
}

// NewIdentity returns the identity of a cluster of one that continues with the data of another
// cluster. The ids are random, because members of the old cluster may still exist.
func NewIdentity() Identity {
	random := func() uint64 {
		var b [8]byte
		rand.Read(b[:])
		return binary.BigEndian.Uint64(b[:])>>1 | 1
	}
	return Identity{Cluster: random(), Member: random()}
}

// ReadIdentity returns the identity in a directory that may be open already, or zero if it is
// new or its member is to be replaced. It returns an error if no server of this version can run on the directory.
func ReadIdentity(path string) (Identity, error) {
	if datadir.HasEtcdData(path) {
		return Identity{}, etcdDataError(path)
	}
	path = datadir.Find(path)
	if err := checkWritable(path); err != nil {
		return Identity{}, err
	}
	d := DataDir{Path: path}
	err := d.readUnlessReplaced()
	return d.Identity, err
}

// checkWritable returns an error unless a data directory is missing or this process may write to it.
func checkWritable(path string) error {
	if info, err := os.Stat(path); err == nil && !info.IsDir() {
		return fmt.Errorf("data directory %s is a file: choose another --data-dir", path)
	}
	switch err := host.MayWrite(path); {
	case err == nil, errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, syscall.EROFS):
		return readOnly(path)
	case errors.Is(err, syscall.ENOTDIR):
		return fmt.Errorf("data directory %s is below a file: choose another --data-dir", path)
	default:
		err = datadir.ExplainDenial(fmt.Errorf("data directory %s is not writable (%w)", path, err), path)
		return fmt.Errorf("%w, or choose another --data-dir", err)
	}
	return nil
}

func readOnly(path string) error {
	return fmt.Errorf("data directory %s is on a read-only file system: mount it for writing, or choose another --data-dir", path)
}

// OpenDataDir creates the directory if it is missing, and locks it.
func OpenDataDir(path string) (*DataDir, error) {
	if _, err := ReadIdentity(path); err != nil {
		return nil, err
	}
	return lockDataDir(datadir.Find(path))
}

func lockDataDir(path string) (*DataDir, error) {
	if err := os.MkdirAll(path, 0o700); errors.Is(err, syscall.EROFS) {
		return nil, readOnly(path)
	} else if err != nil {
		return nil, fmt.Errorf("create data directory: %w: choose a --data-dir that this user may write", err)
	}

	d := &DataDir{Path: path}
	if _, err := os.Stat(filepath.Join(path, reserveName)); err == nil {
		d.useReserve() // if the disk is full, free the reserve so that the lock file can be written
	}
	if err := d.acquire(); err != nil {
		return nil, err
	}
	if err := d.readUnlessReplaced(); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// KeepReserve creates the reserve for a start on a full disk, if it is missing and there is space.
// It is called once the start can no longer be refused.
func (d *DataDir) KeepReserve() { d.useReserve() }

// FloorFile returns the file in a data directory that records how far the log was synced. It is
// outside the directory of the log, which may be on another disk.
func FloorFile(path string) string { return filepath.Join(datadir.Find(path), floorName) }

// ReadStopped returns the identity in the data directory of a stopped server, and keeps servers
// from using it until the DataDir is closed. It changes nothing.
func ReadStopped(path string) (*DataDir, error) {
	d, identityErr, err := ReadDamaged(path)
	if identityErr != nil {
		return nil, errors.Join(identityErr, d.Close())
	}
	return d, err
}

// identityError means that a directory holds data, but its identity is missing or damaged.
type identityError struct{ error }

// ReadDamaged is like ReadStopped, but also accepts a directory whose identity is missing or damaged.
// The identity is zero then, and identityErr says why.
func ReadDamaged(path string) (d *DataDir, identityErr, err error) {
	d = &DataDir{Path: datadir.Find(path)}
	f, err := os.Open(filepath.Join(d.Path, lockName))
	switch {
	case err == nil:
		d.lock = f
		if err := d.lockFile(f, fileio.LockShared); err != nil {
			return nil, nil, err
		}
	case !errors.Is(err, fs.ErrNotExist): // without the file, no server uses the directory
		return nil, nil, err
	}
	if err = d.read(); err == nil && d.Identity == (Identity{}) {
		err = fmt.Errorf("%s is not the data directory of a kvorum server", path)
	}
	if damaged := (identityError{}); errors.As(err, &damaged) {
		d.Identity = Identity{}
		return d, damaged.error, nil
	}
	if err != nil {
		return nil, nil, errors.Join(err, d.Close())
	}
	return d, nil, nil
}

const (
	lockName    = "LOCK"
	reserveName = "reserve"
	floorName   = "synced"
	newSuffix   = ".new" // marks a temporary file that is about to replace another
)

// create creates the directory if it is missing, and takes the lock.
func (d *DataDir) create() error {
	if err := os.MkdirAll(d.Path, 0o700); err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}
	return d.acquire()
}

// acquire takes the lock. The system releases it when the process ends, so no
// stale lock remains. The process id in the file is only for error messages.
func (d *DataDir) acquire() error {
	name := filepath.Join(d.Path, lockName)
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if errors.Is(err, syscall.EROFS) {
		return readOnly(d.Path)
	}
	if err != nil {
		return fmt.Errorf("open lock file: %w", err)
	}
	if err := d.lockFile(f, fileio.Lock); err != nil {
		return err
	}
	before, _ := io.ReadAll(io.LimitReader(f, 64))
	d.lockBefore = new(string(before))
	if err := f.Truncate(0); err != nil {
		f.Close()
		return fmt.Errorf("write lock file: %w", err)
	}
	if _, err := f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0); err != nil {
		f.Close()
		return fmt.Errorf("write lock file: %w", err)
	}
	d.lock = f
	return nil
}

// lockFile locks f, and closes it if that fails.
func (d *DataDir) lockFile(f *os.File, lock func(*os.File) error) error {
	err := lock(f)
	if err == nil {
		return nil
	}
	holder, _ := os.ReadFile(f.Name())
	f.Close()
	if errors.Is(err, fileio.ErrLocked) {
		return fmt.Errorf("data directory %s is in use by process %s: stop it, or choose another directory", d.Path, describeProcess(string(holder), f.Name()))
	}
	return fmt.Errorf("lock %s: %w", f.Name(), err)
}

// describeProcess describes the holder of a lock, given the PID in the lock file. A PID from another namespace may
// match an unrelated process here, so the command is named only if that process has the lock file open.
func describeProcess(holder, lock string) string {
	pid := strings.TrimSpace(holder)
	if pid == "" {
		return "(unknown)"
	}
	_, noProc := os.Stat("/proc/self/fd")
	files, err := os.ReadDir(filepath.Join("/proc", pid, "fd"))
	if noProc != nil || errors.Is(err, fs.ErrPermission) {
		return pid
	}
	locked, _ := os.Stat(lock)
	for _, f := range files {
		open, err := os.Stat(filepath.Join("/proc", pid, "fd", f.Name()))
		if errors.Is(err, fs.ErrPermission) {
			return pid
		}
		if err == nil && os.SameFile(open, locked) {
			command, _ := os.ReadFile(filepath.Join("/proc", pid, "comm"))
			return pid + " (" + strings.TrimSpace(string(command)) + ")"
		}
	}
	return pid + " of another container or machine"
}

func (d *DataDir) identityFile() string { return filepath.Join(d.Path, datadir.Identity) }

func (d *DataDir) read() error {
	text, err := os.ReadFile(d.identityFile())
	if errors.Is(err, fs.ErrNotExist) {
		for _, name := range []string{datadir.Log, datadir.Table} {
			entries, err := os.ReadDir(filepath.Join(d.Path, name))
			if err != nil && !isAbsent(err) {
				return fmt.Errorf("read the data directory: %w", err)
			}
			if len(entries) > 0 {
				return d.damaged("missing although " + filepath.Join(d.Path, name) + " holds data: restore the file")
			}
		}
		return nil
	}
	if errors.Is(err, fs.ErrPermission) {
		return datadir.ExplainDenial(err, d.Path)
	}
	if err != nil {
		return fmt.Errorf("read the identity in the data directory: %w", err)
	}
	if err := json.Unmarshal(text, &d.Identity); err != nil {
		return d.damaged(fmt.Sprintf("damaged (%v): restore it", err))
	}
	if d.Identity.Format > formatVersion {
		return fmt.Errorf("data directory %s has format %d, newer than this program reads (%d): run the newer version", d.Path, d.Identity.Format, formatVersion)
	}
	if d.Identity.Unfinished {
		return fmt.Errorf("data directory %s is incomplete, because a restore or import was interrupted: run that command again", d.Path)
	}
	if d.Identity.Member == 0 || d.Identity.Cluster == 0 {
		return d.damaged("damaged (no member or cluster ID): restore it")
	}
	// Require the field "started": if it were missing, the member would appear never to have run.
	var required struct{ Started *bool }
	if json.Unmarshal(text, &required) != nil || required.Started == nil {
		return d.damaged("damaged (it does not say whether the member has run): restore it")
	}
	return nil
}

// damaged returns the error for an unreadable identity file. how is inserted into "FILE is HOW from a copy".
func (d *DataDir) damaged(how string) error {
	return identityError{fmt.Errorf("%s is %s from a copy, or move the directory away and let the member join again. "+
		"To save the data, run: kvorum recover %s --data-dir NEW-DIRECTORY", d.identityFile(), how, shell.Quote(d.Path))}
}

// SaveIdentity replaces the identity durably.
func (d *DataDir) SaveIdentity(id Identity) error {
	id.Format = 1
	if id.Unfinished || id.Restored {
		id.Format = 2
	}
	if id.Witness {
		id.Format = 3
	}
	if id.Replica {
		id.Format = 4
	}
	text, err := json.MarshalIndent(id, "", "  ")
	if err != nil {
		return err
	}
	if err := writeDurably(d.identityFile(), append(text, '\n')); err != nil {
		return fmt.Errorf("write identity: %w", err)
	}
	d.Identity = id
	return nil
}

// SaveHost replaces Identity.Host on disk. It leaves d unchanged, because a running server reads that without a lock.
func (d *DataDir) SaveHost(host string) error {
	id := d.Identity
	id.Host = host
	return (&DataDir{Path: d.Path}).SaveIdentity(id)
}

// writeDurably replaces a file atomically. The next call overwrites a temporary file that a crash has left.
func writeDurably(name string, text []byte) error {
	f, err := os.OpenFile(name+newSuffix, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	return durable.Replace(f, name, err)
}

// Close releases the lock. It restores the lock file, so that a refused start changes no byte.
func (d *DataDir) Close() error {
	if d.lock == nil {
		return nil
	}
	if d.lockBefore != nil && d.lock.Truncate(0) == nil {
		_, _ = d.lock.WriteAt([]byte(*d.lockBefore), 0) // the content means nothing without the lock
	}
	return d.lock.Close()
}
