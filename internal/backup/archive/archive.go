// Package archive stores backups in a directory or in a bucket. It knows their names, their
// compression and encryption, and which of them may be deleted, but not what is in them.
//
// A backup is a file and its checksum:
//
//	20261222T151626.123Z-r4711.db.zst          a snapshot of revision 4711, compressed
//	20261222T151626.123Z-r4711.db.zst.sha256   as sha256sum writes it
//
// The file may instead be a list of pieces, which several backups share (pieces.go). Two empty files may accompany it:
// a tag names the cluster's history (history.go), and a link distinguishes a cluster from its clones (writers.go).
//
// AR1: the checksum is written only after the file was read back and verified. A file without a checksum is an
// unfinished upload, and is ignored.
// AR2: nothing but the names is needed to find a backup, and nothing is ever changed. So several
// members may use an archive at a time.
package archive

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/configerr"
	"github.com/kvorum/kvorum/internal/system/readonce"
)

// Archive is a directory or a bucket with backups.
type Archive struct {
	store      store
	pieces     store
	recipients []age.Recipient
	identities []age.Identity
	nameKey    []byte // HMAC key for the names of pieces
	progress   func(read, total int64)
	pause      time.Duration   // initial delay before a failed read of a piece is retried
	checked    map[string]bool // names of the pieces that Check has verified; nil unless Options.CheckOnce

	piecesPruned time.Time // when unused pieces were last deleted; accessed only by prune
}

// store contains files. Their names have no slashes.
type store interface {
	// list returns the names and sizes of all files whose names are not less than from.
	list(ctx context.Context, from string) (map[string]int64, error)

	// put stores a file atomically: the file appears only when complete, and never if reading from fails.
	put(ctx context.Context, name string, from io.Reader) error

	// get opens a file. Reads from it time out if they make no progress.
	get(ctx context.Context, name string) (io.ReadCloser, error)

	// remove deletes a file, if it exists.
	remove(ctx context.Context, name string) error

	// removeUnfinished deletes the partial files of interrupted puts that are older than before. It ignores errors.
	removeUnfinished(ctx context.Context, before time.Time)
}

// Options of an Archive.
type Options struct {
	// Location is a directory, or s3://BUCKET/PREFIX?endpoint=URL&region=REGION. The
	// endpoint, the region, the credentials and the CA may also come from where AWS's
	// tools find them, such as AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and ~/.aws/config.
	Location string

	// Recipients are public keys of age. Backups are encrypted for them, if there are any.
	Recipients []string

	// IdentityFile contains the private keys of age that are needed to read encrypted
	// backups. "": there is none.
	IdentityFile string

	// Progress receives how much of a backup Read and Check have read. Default: none.
	Progress func(read, total int64)

	// CheckOnce lets Check read a piece only once, although several backups share it. Then Check must not be called
	// concurrently.
	CheckOnce bool
}

// openers has a function for each scheme, which returns the stores of the backups and of their pieces.
var openers = map[config.BackupScheme]func(location string) (files, pieces store, err error){
	config.DirectoryScheme: openDirectory,
	config.S3Scheme:        openBucket,
}

func openStores(location string) (files, pieces store, err error) {
	scheme, err := config.BackupSchemeOf(location)
	if err != nil {
		failing := newUnsupported(location, err)
		return failing, failing, nil
	}
	return openers[scheme](config.BackupPath(location))
}

// Open returns an archive. It does not access it yet.
func Open(o Options) (*Archive, error) {
	files, pieces, err := openStores(o.Location)
	if err != nil {
		return nil, err
	}
	a := &Archive{store: files, pieces: pieces, nameKey: pieceNameKey(o.Recipients), progress: o.Progress, pause: piecePause}
	if o.CheckOnce {
		a.checked = map[string]bool{}
	}
	if len(o.Recipients) > 0 {
		//lint:ignore SA1019 Users have X25519 recipients, which must keep working.
		if a.recipients, err = age.ParseRecipients(strings.NewReader(strings.Join(o.Recipients, "\n"))); err != nil {
			return nil, configerr.Anywhere(fmt.Errorf("public keys for backups: %w", err))
		}
	}
	if o.IdentityFile != "" {
		text, err := readonce.File(o.IdentityFile)
		if err != nil {
			return nil, err
		}
		if a.identities, err = age.ParseIdentities(bytes.NewReader(text)); err != nil {
			return nil, fmt.Errorf("%s: %w", o.IdentityFile, err)
		}
	}
	return a, nil
}

// Save stores a backup with the content that write writes, reads it back and compares it. The
// time is rounded up to a millisecond, so that the backup contains nothing newer.
func (a *Archive) Save(ctx context.Context, b Backup, write func(io.Writer) error) (_ Backup, err error) {
	b.Time = roundUp(b.Time)
	b.Encrypted = a.Encrypts()
	b.Size, err = a.saveFile(ctx, b, func(to io.Writer) error { return a.encode(to, write) })
	return b, err
}

func roundUp(t time.Time) time.Time {
	return t.Add(time.Millisecond - 1).UTC().Truncate(time.Millisecond)
}

// saveFile stores the tag, link and file of a backup, verifies the file by reading it back, and then stores its
// checksum. It returns the file's size in bytes.
func (a *Archive) saveFile(ctx context.Context, b Backup, write func(io.Writer) error) (size int64, err error) {
	name := b.name()
	defer func() {
		if err != nil {
			err = fmt.Errorf("save %s: %w", name, err)
			a.discard(ctx, b)
		}
	}()
	for _, label := range b.labels() {
		if err := a.store.put(ctx, label, strings.NewReader("")); err != nil {
			return 0, err
		}
	}

	r, w := io.Pipe()
	written := sha256.New()
	encoded := make(chan error, 1)
	go func() {
		err := write(io.MultiWriter(written, w))
		w.CloseWithError(err)
		encoded <- err
	}()
	err = a.store.put(ctx, name, r)
	r.Close() // ends write if put has failed
	if encodeErr := <-encoded; encodeErr != nil && !errors.Is(encodeErr, io.ErrClosedPipe) {
		return 0, encodeErr
	}
	if err != nil {
		return 0, err
	}

	stored := sha256.New()
	if size, err = copyFile(ctx, a.store, name, stored); err != nil {
		return 0, fmt.Errorf("read it back: %w", err)
	}
	sum := written.Sum(nil)
	if !slices.Equal(stored.Sum(nil), sum) {
		return 0, errors.New("the data read back differs from what was written")
	}
	return size, a.store.put(ctx, name+sumSuffix, strings.NewReader(hex.EncodeToString(sum)+"  "+name+"\n"))
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// discardTimeout is for deleting a failed backup. A server that shuts down waits for it. If it is
// too short, Prune deletes the backup later.
const discardTimeout = 500 * time.Millisecond

func (a *Archive) discard(ctx context.Context, b Backup) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTimeout)
	defer cancel()
	_ = a.Delete(ctx, b)
}

func copyFile(ctx context.Context, s store, name string, to io.Writer) (int64, error) {
	from, err := s.get(ctx, name)
	if err != nil {
		return 0, err
	}
	n, err := io.Copy(to, from)
	return n, errors.Join(err, from.Close())
}

// encode compresses and encrypts what write writes.
func (a *Archive) encode(to io.Writer, write func(io.Writer) error) error {
	var encrypted io.WriteCloser
	if a.Encrypts() {
		var err error
		if encrypted, err = age.Encrypt(to, a.recipients...); err != nil {
			return err
		}
		to = encrypted
	}
	// One goroutine and a small window: a backup must not slow down the server.
	compressed, err := zstd.NewWriter(to, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(1<<20))
	if err != nil {
		return err
	}
	err = write(compressed)
	if closeErr := compressed.Close(); err == nil {
		err = closeErr
	}
	if err == nil && encrypted != nil {
		err = encrypted.Close()
	}
	return err
}

// ErrNoIdentity is returned for an encrypted backup if there is no private key.
var ErrNoIdentity = errors.New("the backup is encrypted: its private key is required")

// ErrUnreadable is part of errors that say nothing about the content of a backup: it could not be read, for example
// because of missing rights.
var ErrUnreadable = errors.New("could not be read")

var errChecksum = errors.New("the file is damaged: it does not match its checksum")

// IsDamage reports whether an error proves that a file is not as it was saved. A wrong key, an outage or a full disk does not.
func IsDamage(err error) bool {
	return errors.Is(err, errChecksum) || errors.Is(err, errDamaged) || errors.Is(err, etcdfile.ErrDamaged)
}

// MayRecover reports whether an error of List or Read may be due to an outage: the store has not rejected the request,
// and has not reported that a file is missing.
func (a *Archive) MayRecover(err error) bool {
	return !errors.Is(err, os.ErrNotExist) && !errors.Is(err, os.ErrPermission) && !isRejected(err)
}

// unreadable wraps a store's error in ErrUnreadable. It returns nil and io.EOF unchanged.
func unreadable(err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnreadable, err)
}

// Read writes the content of a backup to a Writer. It returns an error if the backup is not as
// it was saved, which may be known only at its end.
func (a *Archive) Read(ctx context.Context, b Backup, to io.Writer) error {
	if err := a.read(ctx, b, to); err != nil {
		return fmt.Errorf("read %s: %w", b.name(), err)
	}
	return nil
}

func (a *Archive) read(ctx context.Context, b Backup, to io.Writer) error {
	if b.Encrypted && len(a.identities) == 0 {
		return ErrNoIdentity
	}
	if b.Pieces {
		return a.readPieces(ctx, b, to)
	}
	return a.readFile(ctx, b, func(from io.Reader) error { return a.decode(from, b.Encrypted, to) })
}

func (a *Archive) decode(from io.Reader, encrypted bool, to io.Writer) error {
	if encrypted {
		var err error
		if from, err = age.Decrypt(from, a.identities...); err != nil {
			return err
		}
	}
	d, err := zstd.NewReader(from, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(8<<20))
	if err != nil {
		return err
	}
	defer d.Close()
	_, err = io.Copy(to, d)
	return err
}

// Verify reads a backup, and checks the hash of its content. If it lacks the private key, it calls Check instead, and whole is
// false.
func (a *Archive) Verify(ctx context.Context, b Backup) (whole bool, err error) {
	content := etcdfile.NewStreamHash()
	switch err := a.Read(ctx, b, content); {
	case errors.Is(err, ErrNoIdentity):
		return false, a.Check(ctx, b)
	case err != nil:
		return false, err
	}
	return true, content.Check()
}

// Check compares a backup with its checksums. Unlike Read it needs no private key.
func (a *Archive) Check(ctx context.Context, b Backup) error {
	check := a.checkPieces
	if !b.Pieces {
		check = func(ctx context.Context, b Backup) error {
			return a.readFile(ctx, b, func(io.Reader) error { return nil })
		}
	}
	if err := check(ctx, b); err != nil {
		return fmt.Errorf("check %s: %w", b.name(), err)
	}
	return nil
}

// readFile passes the file of a backup to read, and returns an error if it does not match its
// checksum.
func (a *Archive) readFile(ctx context.Context, b Backup, read func(io.Reader) error) error {
	name := b.name()
	var line strings.Builder
	if _, err := copyFile(ctx, a.store, name+sumSuffix, &line); err != nil {
		return unreadable(err)
	}
	from, err := a.store.get(ctx, name)
	if err != nil {
		return unreadable(err)
	}
	defer from.Close()
	hash := sha256.New()
	var done int64
	var failed error // first error from the store, including io.EOF
	observed := io.TeeReader(readerFunc(func(p []byte) (int, error) {
		if failed != nil {
			return 0, failed
		}
		n, err := from.Read(p)
		done += int64(n)
		if a.progress != nil && !b.Pieces {
			a.progress(done, b.Size)
		}
		failed = unreadable(err)
		return n, failed
	}), hash)
	readErr := read(observed)
	if _, err := io.Copy(io.Discard, observed); err != nil {
		return err
	}
	if want, _, _ := strings.Cut(line.String(), " "); want != hex.EncodeToString(hash.Sum(nil)) {
		return errChecksum
	}
	return readErr
}
