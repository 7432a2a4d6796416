package cli

import (
	"context"
	"crypto/tls"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// Hooks connect client commands to the code and files of a server, which they must not use themselves. The program sets
// them after it has created the root. All are optional.
type Hooks struct {
	Restore      Hook[Restorer]         // adds "snapshot restore"
	TrialRestore Hook[TrialRestorer]    // adds "backup verify --restore"
	ReadFolder   Hook[FolderReader]     // adds "restore-prefix --backup"
	Defragment   Hook[Defragmenter]     // adds "defrag --data-dir"
	CertCommands Hook[[]*cobra.Command] // adds subcommands of cert

	// DataDirs are the data directories that doctor and support-bundle examine if the user names none.
	DataDirs []string

	// LocalCAs returns files with the CA certificates of the servers on this machine that listen at some endpoints, or
	// none if any endpoint is on another machine. They are trusted for these endpoints, and for the members that these
	// servers name.
	LocalCAs func(endpoints []string) []string

	// BeforeBackup is called before each subcommand of backup reads its environment variables.
	BeforeBackup func()

	// CertificateLogin is called by App.ConfigWithoutQuorum. It returns nil unless the cluster has no quorum and a
	// client certificate can replace the password.
	CertificateLogin func(context.Context, *Globals) *CertificateLogin

	// LocalLogin returns a configuration that logs in as root, and the endpoints to use with it. The configuration is nil
	// unless an endpoint is that of a member on this machine that requires a login, and this process may read its files.
	LocalLogin func(endpoints []string) (secure []string, _ *tls.Config)
}

// A Hook is a value without which a flag or subcommand does not exist.
type Hook[T any] struct{ extend []func(T) }

// WhenSet registers a function that Set calls, to add the flags or subcommands that need the value.
func (h *Hook[T]) WhenSet(extend func(T)) { h.extend = append(h.extend, extend) }

// Set provides the value to the commands that exist.
func (h *Hook[T]) Set(value T) {
	for _, extend := range h.extend {
		extend(value)
	}
}

// CertificateLogin replaces a login with a password. The zero value uses the certificate in --cert.
type CertificateLogin struct {
	Endpoint string      // precedes the HTTPS endpoints of --endpoints, and replaces the others
	TLS      *tls.Config // replaces --cert, --key and --cacert
}

// A Defragmenter defragments the data directory of a stopped server.
type Defragmenter func(ctx context.Context, dataDir string) error

// A TrialRestorer restores a backup to a temporary directory.
type TrialRestorer func(context.Context, TrialOptions) (Trial, error)

// A FolderReader reads the keys with a prefix from backups or a snapshot.
type FolderReader func(context.Context, FolderOptions) (SavedFolder, error)

// FolderOptions select a saved state, by default the newest, and a prefix in it.
type FolderOptions struct {
	From     archive.Options
	History  string
	At       time.Time
	Revision int64
	Prefix   string
	Progress func(step string, done, total int64)
}

// SavedFolder is the result of a FolderReader.
type SavedFolder struct {
	Revision int64
	Time     time.Time
	Keys     []plan.Key // in ascending order
}

// A Restorer implements "snapshot restore".
type Restorer struct {
	Restore func(context.Context, RestoreOptions) error

	// Prepare, if not nil, chooses the default of DataDir, which DefaultDataDir describes in the help. finish is called
	// after a successful restore.
	Prepare        func(*cobra.Command, *RestoreOptions) (finish func(), err error)
	DefaultDataDir string

	// Bump is the default of --bump-revision. Unless it is 0, as in etcd, a bump implies --mark-compacted.
	Bump uint64
}

// RestoreOptions are the flags of "snapshot restore".
type RestoreOptions struct {
	Snapshot       string
	IdentityFile   string // has the private key of age, if the file is encrypted
	DataDir        string
	WALDir         string
	Name           string
	InitialCluster string
	Token          string // "": not given
	PeerURLs       string
	SkipHashCheck  bool
	BumpRevision   uint64
	DefaultBump    bool // BumpRevision is Restorer.Bump, because the flag is not given
	Progress       func(step string, done, total int64)
}

// TrialOptions are the options of a trial restore.
type TrialOptions struct {
	From     archive.Options
	History  string
	Progress func(step string, done, total int64)

	// Cluster returns the hash of the running cluster at a revision, or false if that is compacted. It may be nil.
	Cluster func(revision int64) (hash uint32, compacted int64, ok bool, err error)
}

// Trial is the result of a successful trial restore.
type Trial struct {
	Revision int64
	Time     time.Time
	Hash     uint32
	Changes  int  // the number of change files whose hash was compared
	Cluster  bool // Hash was compared with that of the cluster
}
