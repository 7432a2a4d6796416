package archive

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
)

// A backup in pieces is a list of files in a directory of their own:
//
//	20261222T151626.123Z-r4711-734003200.pieces          the names of its pieces; the last number is their size
//	20261222T151626.123Z-r4711-734003200.pieces.sha256
//	pieces/20261222T151621.456Z-CONTENT-CHECKSUM.zst     a piece of this and of later backups
//
// Pieces end at rows, chosen by the content of the row alone. So a row that is new or missing changes only its piece, and the
// next backup adds only that one. CONTENT is a hash of what is in the piece, CHECKSUM the SHA-256 of the file.
//
// PI1: a piece is read back before a list names it. The list is stored last. Later backups read it again in turn,
// and read all pieces if one of them fails.
// PI2: a backup in progress is marked by an empty list file with the size 0. While a marker exists, no piece is deleted.
// PI3: a backup uses only pieces that it adds, that the newest complete backup uses, or that are younger than youngAge.
//
// So no member deletes a piece that a concurrent backup needs. prunePieces lists the pieces first, and then the
// backups. If it sees no marker, the backup started later, and every piece that PI3 permits was then unlisted, still in
// use, or too young to delete.

const (
	piecesDir = "pieces"

	// Piece sizes in bytes, before compression. Pieces are small because one changed row causes a whole piece to be
	// uploaded: 30 GB make 30,000 pieces.
	pieceMin  = 256 << 10
	pieceMore = 768 << 10 // average size beyond pieceMin
	pieceMax  = 3 << 20   // so that an upload needs one request

	piecesAtOnce = 4 // maximum number of concurrent uploads or prefetches

	savingMax     = unfinishedAge / 2  // timeout for a backup; the next one reuses the stored pieces
	youngAge      = 2 * 24 * time.Hour // age below which PI3 permits reusing a piece
	unneededAge   = 3 * 24 * time.Hour // age from which an unused piece may be deleted
	pruneInterval = 24 * time.Hour     // time between searches for unused pieces, which read all lists
	checkGroups   = 29                 // number of backups over which all old pieces are verified; a prime, see isDue
	pieceAttempts = 6
	piecePause    = time.Second // delay after the first failed read of a piece; doubles each time
)

// piece is the parsed file name of a piece.
type piece struct {
	time     time.Time // when it was stored
	content  string
	checksum string
	suffix   string
}

func (p piece) name() string {
	return p.time.UTC().Format(timeFormat) + "-" + p.content + "-" + p.checksum + p.suffix
}

const pieceSuffix = ".zst"

func (p piece) encrypted() bool { return p.suffix != pieceSuffix }

// parsePiece returns false for files that are not pieces.
func parsePiece(name string) (p piece, ok bool) {
	base, suffix, _ := strings.Cut(name, pieceSuffix)
	parts := strings.Split(base, "-")
	if len(parts) != 3 || !isHash(parts[1]) || !isHash(parts[2]) {
		return p, false
	}
	at, err := time.Parse(timeFormat, parts[0])
	p = piece{at, parts[1], parts[2], pieceSuffix + suffix}
	knownSuffix := suffix == "" || suffix == encryptedSuffix
	return p, err == nil && knownSuffix && p.name() == name
}

func isHash(s string) bool {
	b, err := hex.DecodeString(s)
	return err == nil && len(b) == sha256.Size
}

// pieceNameKey derives the HMAC key for piece names from the public keys. So a name reveals nothing about an encrypted
// piece to someone without those keys, and no piece is reused after the keys change.
func pieceNameKey(recipients []string) []byte {
	if len(recipients) == 0 {
		return nil
	}
	key := sha256.Sum256([]byte(strings.Join(slices.Sorted(slices.Values(recipients)), "\n")))
	return key[:]
}

// cutter divides rows into pieces.
type cutter struct {
	piece []byte
	begun bool
	add   func(piece []byte) error
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Write receives a row. The first row changes whenever any other does, so it is a piece of its own.
func (c *cutter) Write(row []byte) (int, error) {
	c.piece = append(c.piece, row...)
	// A large row ends a piece more often, so that the sizes of pieces do not depend on those of rows.
	ends := uint64(crc32.Checksum(row, castagnoli))*pieceMore < uint64(len(row))<<32
	atBoundary := len(c.piece) >= pieceMin && ends
	if !c.begun || len(c.piece) >= pieceMax || atBoundary {
		c.begun = true
		return len(row), c.finish()
	}
	return len(row), nil
}

func (c *cutter) finish() error {
	if len(c.piece) == 0 {
		return nil
	}
	err := c.add(c.piece)
	c.piece = c.piece[:0]
	return err
}

// SavePieces is like Save, but splits the backup into pieces and uploads only the pieces that the archive lacks. After
// a failure, the uploaded pieces remain for the next attempt, unless the destination is full.
func (a *Archive) SavePieces(ctx context.Context, b Backup, file *etcdfile.Writer) (_ Backup, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, savingMax, fmt.Errorf("it took more than %v; the next attempt continues", savingMax))
	defer cancel()
	b.Time, b.Encrypted, b.Pieces, b.Size = roundUp(b.Time), a.Encrypts(), true, 0
	begun := b
	defer func() {
		if ctx.Err() != nil {
			a.discard(ctx, begun)
			return
		}
		_ = a.store.remove(ctx, begun.name()) // if this fails, Prune tries it again
		if isFull(err) {
			// Delete even recent unused pieces. A concurrent backup that reuses them detects the loss before it completes.
			_, _ = a.prunePieces(ctx, time.Now())
		}
	}()
	if err := a.store.put(ctx, begun.name(), strings.NewReader("")); err != nil {
		return b, fmt.Errorf("save %s: %w", begun.name(), err)
	}
	names, err := a.addPieces(ctx, &b, file)
	if err != nil {
		return b, fmt.Errorf("save the pieces of %s: %w", b.ID(), err)
	}
	_, err = a.saveFile(ctx, b, func(to io.Writer) error {
		_, err := io.WriteString(to, strings.Join(names, "\n")+"\n")
		return err
	})
	if err == nil {
		b.Unlocked = a.lockPieces(ctx, b, names)
	}
	return b, err
}

// isFull reports whether a store has refused a file because there is no space left.
func isFull(err error) bool {
	if e, ok := errors.AsType[*s3Error](err); ok {
		// A bucket quota is 400 XMinioAdminBucketQuotaExceeded in MinIO, and 403 QuotaExceeded in Ceph.
		return e.status == http.StatusInsufficientStorage || strings.Contains(e.code, "Quota")
	}
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// addPieces stores the pieces that are not there yet, and returns the names of all.
func (a *Archive) addPieces(ctx context.Context, b *Backup, file *etcdfile.Writer) ([]string, error) {
	known, err := a.knownPieces(ctx, b)
	if err != nil {
		return nil, err
	}
	running, uploads := errgroup.WithContext(ctx)
	running.SetLimit(piecesAtOnce)
	var names []string
	c := cutter{add: func(content []byte) error {
		if uploads.Err() != nil {
			return context.Cause(uploads)
		}
		hash := hmac.New(sha256.New, a.nameKey)
		hash.Write(content)
		id := hex.EncodeToString(hash.Sum(nil))
		k, ok := known[id]
		if !ok {
			p, stored, err := a.encodePiece(id, content)
			if err != nil {
				return err
			}
			k = knownPiece{p.name(), int64(len(stored)), true}
			b.Added += k.size
			// The failure of another upload does not cancel this one. A canceled upload can still leave a file after
			// it has returned, which the cleanup of a full store would miss.
			running.Go(func() error { return a.putPiece(ctx, p, stored) })
		} else if !k.checked {
			running.Go(func() error { return a.checkPiece(uploads, k.name) })
			k.checked = true
		}
		known[id] = k
		names = append(names, k.name)
		b.Size += k.size
		return nil
	}}
	err = file.WriteRows(&c)
	if err == nil {
		err = c.finish()
	}
	if waitErr := running.Wait(); waitErr != nil {
		return nil, waitErr
	}
	if err != nil {
		return nil, err
	}

	// Check that all pieces still exist: PI3 relies on clocks, so a member whose clock is days off may have deleted
	// some.
	there, err := a.pieces.list(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if _, ok := there[name]; !ok {
			return nil, fmt.Errorf("%s/%s was deleted concurrently", piecesDir, name)
		}
	}
	return names, nil
}

func (a *Archive) encodePiece(id string, content []byte) (piece, []byte, error) {
	p := piece{time: time.Now(), content: id, suffix: pieceSuffix}
	if a.Encrypts() {
		p.suffix += encryptedSuffix
	}
	var stored bytes.Buffer
	err := a.encode(&stored, func(to io.Writer) error {
		_, err := to.Write(content)
		return err
	})
	sum := sha256.Sum256(stored.Bytes())
	p.checksum = hex.EncodeToString(sum[:])
	return p, stored.Bytes(), err
}

func (a *Archive) putPiece(ctx context.Context, p piece, stored []byte) error {
	if err := a.pieces.put(ctx, p.name(), bytes.NewReader(stored)); err != nil {
		return err
	}
	return a.checkPiece(ctx, p.name())
}

// checkPiece reads a piece that no complete backup has yet. If it is damaged, it is deleted, so that the next attempt stores it again.
func (a *Archive) checkPiece(ctx context.Context, name string) error {
	_, err := a.fetchPiece(ctx, name, pieceAttempts)
	if errors.Is(err, errDamaged) {
		_ = a.pieces.remove(ctx, name)
		err = fmt.Errorf("the data read back differs from what was written: %w", err)
	}
	return err
}

// knownPiece is a piece that need not be stored again.
type knownPiece struct {
	name    string
	size    int64
	checked bool // no further read-back is needed for this backup
}

// isDue reports whether a backup made at the given time verifies the reused piece p. Pieces form checkGroups groups, and
// the hour selects the group. So backups every n hours eventually verify all pieces, unless n is a multiple of
// checkGroups.
func (p piece) isDue(backup time.Time) bool {
	return int64(crc32.Checksum([]byte(p.content), castagnoli))%checkGroups == backup.Unix()/3600%checkGroups
}

// knownPieces returns the pieces that PI3 permits, by the hashes of their content. Old ones that turn out to be damaged are not
// among them, and are counted in b.Damaged. They are not deleted: the storage may have failed only for a while.
func (a *Archive) knownPieces(ctx context.Context, b *Backup) (map[string]knownPiece, error) {
	there, err := a.pieces.list(ctx, "")
	if err != nil {
		return nil, err
	}
	known := map[string]knownPiece{}
	for name, size := range there {
		// If several pieces have the same content, use the newest: it was uploaded to replace a damaged piece.
		if p, ok := parsePiece(name); ok && time.Since(p.time) < youngAge && name > known[p.content].name {
			known[p.content] = knownPiece{name, size, false}
		}
	}
	all, err := a.List(ctx)
	if err != nil {
		return nil, err
	}
	all.Backups = slices.DeleteFunc(all.Backups, func(b Backup) bool { return !b.Pieces })
	newest, ok := all.Newest(time.Time{})
	if !ok {
		return known, nil
	}
	names, err := a.pieceNames(ctx, newest)
	if errors.Is(err, ErrUnreadable) {
		return nil, err
	}
	var size int64
	for _, name := range names { // none if the list is damaged
		size += there[name]
	}
	var sample, rest []string
	for _, name := range slices.Sorted(slices.Values(names)) {
		p, _ := parsePiece(name)
		if _, ok := there[name]; !ok || name < known[p.content].name || known[p.content].checked {
			continue
		}
		known[p.content] = knownPiece{name, there[name], true}
		// The oldest piece is always read: it is the first that a lifecycle rule moves to an archive class.
		if len(sample) == 0 || p.isDue(b.Time) {
			sample = append(sample, name)
		} else {
			rest = append(rest, name)
		}
	}
	bad, err := a.unusable(ctx, sample, pieceAttempts)
	if err == nil && (len(bad) > 0 || size != newest.Size || b.VerifyReused) {
		// There may be damage, so verify the remaining pieces too. One attempt each suffices: a false alarm costs only an
		// upload.
		rest, err = a.unusable(ctx, rest, 1)
		bad = append(bad, rest...)
	}
	for _, name := range bad {
		p, _ := parsePiece(name)
		delete(known, p.content)
		b.Damaged++
	}
	return known, err
}

// unusable returns the pieces that are damaged or cannot be read. It fails if the store stops responding.
func (a *Archive) unusable(ctx context.Context, names []string, attempts int) (found []string, _ error) {
	var mu sync.Mutex
	running, ctx := errgroup.WithContext(ctx)
	running.SetLimit(piecesAtOnce)
	for _, name := range names {
		running.Go(func() error {
			_, err := a.fetchPiece(ctx, name, attempts)
			if err == nil || errors.Is(err, errStalled) || ctx.Err() != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			found = append(found, name)
			return nil
		})
	}
	if err := running.Wait(); err != nil {
		return nil, err
	}
	return found, nil
}

// pieceNames reads the list of a backup.
func (a *Archive) pieceNames(ctx context.Context, b Backup) (names []string, err error) {
	var list strings.Builder
	err = a.readFile(ctx, b, func(from io.Reader) error {
		_, err := io.Copy(&list, from)
		return err
	})
	if err != nil {
		return nil, err
	}
	names = strings.Split(strings.TrimSuffix(list.String(), "\n"), "\n")
	for _, name := range names {
		if p, ok := parsePiece(name); !ok || p.encrypted() != b.Encrypted {
			return nil, fmt.Errorf("%w: %.200q in its list is not a valid piece", errDamaged, name)
		}
	}
	return names, nil
}

var (
	errDamaged = errors.New("the backup is damaged")
	errMissing = errors.New("is missing")
)

// fetchPiece returns a piece as it is stored. It continues after an interruption of the connection.
func (a *Archive) fetchPiece(ctx context.Context, name string, attempts int) ([]byte, error) {
	p, _ := parsePiece(name)
	for attempt := range attempts {
		var stored bytes.Buffer
		_, err := copyFile(ctx, a.pieces, name, &stored)
		sum := sha256.Sum256(stored.Bytes())
		switch {
		case err == nil && hex.EncodeToString(sum[:]) == p.checksum:
			return stored.Bytes(), nil
		case err == nil:
			return nil, fmt.Errorf("%w: %s/%s does not match its checksum", errDamaged, piecesDir, name)
		case errors.Is(err, fs.ErrNotExist):
			return nil, fmt.Errorf("%w: %s/%s %w", errDamaged, piecesDir, name, errMissing)
		case ctx.Err() != nil, errors.Is(err, fs.ErrPermission), isRejected(err), attempt == attempts-1:
			return nil, fmt.Errorf("%s/%s: %w", piecesDir, name, unreadable(err))
		}
		select {
		case <-time.After(a.pause << attempt):
		case <-ctx.Done():
		}
	}
	panic("unreachable")
}

// isDeleted reports whether a backup is known to be in the archive no longer.
func (a *Archive) isDeleted(ctx context.Context, b Backup) bool {
	_, err := copyFile(ctx, a.store, b.name()+sumSuffix, io.Discard)
	return errors.Is(err, fs.ErrNotExist)
}

// eachPiece calls use with the stored (not decoded) bytes of each named piece, in order. It prefetches a few pieces.
func (a *Archive) eachPiece(ctx context.Context, b Backup, names []string, use func(name string, stored []byte) error) error {
	type result struct {
		stored []byte
		err    error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ahead := make(chan chan result, piecesAtOnce-1)
	running.Go(func() {
		defer close(ahead)
		for _, name := range names {
			one := make(chan result, 1)
			select {
			case ahead <- one:
			case <-ctx.Done():
				return
			}
			running.Go(func() {
				stored, err := a.fetchPiece(ctx, name, pieceAttempts)
				one <- result{stored, err}
			})
		}
	})
	for _, name := range names {
		one, ok := <-ahead
		if !ok {
			return context.Cause(ctx)
		}
		r := <-one
		if errors.Is(r.err, errMissing) && a.isDeleted(ctx, b) {
			return unreadable(errors.New("a server deleted this backup while it was being read (--backup-keep)"))
		}
		if r.err != nil {
			return r.err
		}
		if err := use(name, r.stored); err != nil {
			return err
		}
	}
	return nil
}

// readPieces writes the content of a backup.
func (a *Archive) readPieces(ctx context.Context, b Backup, to io.Writer) error {
	names, err := a.pieceNames(ctx, b)
	if err != nil {
		return err
	}
	rows, w := io.Pipe()
	read := make(chan error, 1)
	go func() {
		var done int64
		err := a.eachPiece(ctx, b, names, func(name string, stored []byte) error {
			done += int64(len(stored))
			if a.progress != nil {
				a.progress(done, b.Size)
			}
			if err := a.decode(bytes.NewReader(stored), b.Encrypted, w); err != nil {
				return fmt.Errorf("%s/%s: %w", piecesDir, name, err)
			}
			return nil
		})
		w.CloseWithError(err)
		read <- err
	}()
	err = etcdfile.CopyRows(to, rows)
	rows.CloseWithError(err) // ends eachPiece if CopyRows has failed
	if readErr := <-read; readErr != nil {
		return readErr
	}
	return err
}

// checkPieces compares the list and the pieces of a backup with their checksums.
func (a *Archive) checkPieces(ctx context.Context, b Backup) error {
	names, err := a.pieceNames(ctx, b)
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return a.checked[name] })
	return a.eachPiece(ctx, b, names, func(name string, _ []byte) error {
		if a.checked != nil {
			a.checked[name] = true
		}
		return nil
	})
}

// prunePieces deletes the pieces older than before that no backup uses. done is false after an error, or if a backup is
// being saved or deleted concurrently.
func (a *Archive) prunePieces(ctx context.Context, before time.Time) (done bool, err error) {
	unneeded, err := a.pieces.list(ctx, "")
	if err != nil || len(unneeded) == 0 {
		return err == nil, err
	}
	files, err := a.store.list(ctx, "")
	if err != nil {
		return false, err
	}
	for name := range files {
		b, ok := parseName(name)
		if !ok || !b.Pieces {
			continue
		}
		if _, finished := files[name+sumSuffix]; !finished {
			return false, nil // a backup is in progress, and may need any piece (PI2)
		}
		names, err := a.pieceNames(ctx, b)
		if errors.Is(err, fs.ErrNotExist) {
			return false, nil // another member has deleted it just now
		}
		if err != nil {
			return false, fmt.Errorf("%s: %w", name, err)
		}
		for _, name := range names {
			delete(unneeded, name)
		}
	}
	for name := range unneeded {
		if p, ok := parsePiece(name); ok && p.time.Before(before) {
			err = errors.Join(err, a.pieces.remove(ctx, name))
		}
	}
	return err == nil, err
}
