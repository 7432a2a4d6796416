package etcdfile

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/kvorum/kvorum/internal/system/readonce"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// This file opens a file that an operator has named as a snapshot. That may be the result of "snapshot save",
// or one file of the automatic backups, which is compressed and possibly encrypted. Other formats are named in the error.

// SnapshotOptions configure OpenSnapshot. The zero value is valid.
type SnapshotOptions struct {
	IdentityFile string // has the private key of age for an encrypted file
	TempDir      string // it or its nearest existing parent receives the decompressed copy; default: the system's
}

// SnapshotFile is an uncompressed snapshot. The caller must close it.
type SnapshotFile struct {
	*os.File
	Size int64
}

const (
	zstdMagic         = "\x28\xb5\x2f\xfd"
	ageMagic          = "age-encryption.org/"
	snapshotHeadBytes = 512 // suffices to recognize all formats
)

// OpenSnapshot returns the snapshot in a file. It checks the format, but not the content.
func OpenSnapshot(ctx context.Context, name string, o SnapshotOptions) (SnapshotFile, error) {
	switch info, err := os.Stat(name); { // before the open, which blocks at a pipe
	case err != nil, info.Mode().IsRegular():
	case info.IsDir():
		return SnapshotFile{}, fmt.Errorf(`%s: it is a directory: name one file, or give it to "kvorum restore"`, name)
	default:
		return SnapshotFile{}, fmt.Errorf("%s: it is a pipe or a device: copy its content to a file first", name)
	}
	file, err := os.Open(name)
	if err != nil {
		return SnapshotFile{}, err
	}
	f, err := o.read(ctx, file)
	if f.File != file {
		file.Close()
	}
	if err != nil {
		return SnapshotFile{}, fmt.Errorf("%s: %w", name, err)
	}
	return f, nil
}

// read returns the file itself, or a decoded copy.
func (o SnapshotOptions) read(ctx context.Context, file *os.File) (SnapshotFile, error) {
	name, from := file.Name(), bufio.NewReader(file)
	head, err := from.Peek(snapshotHeadBytes)
	switch {
	case err != nil && err != io.EOF:
		return SnapshotFile{}, err
	case strings.HasSuffix(name, ".pieces"):
		return SnapshotFile{}, errors.New("it lists the pieces of an incremental backup: " + useDestination(name))
	case strings.HasSuffix(strings.TrimSuffix(name, ".age"), ".changes.zst"):
		return SnapshotFile{}, changesError(name)
	case isZstd(head), bytes.HasPrefix(head, []byte(ageMagic)):
		f, err := o.decode(ctx, from)
		if err != nil {
			return SnapshotFile{}, err
		}
		if err := checkDecoded(f, name); err != nil {
			return SnapshotFile{}, errors.Join(err, f.Close())
		}
		return f, nil
	}
	info, err := file.Stat()
	if err != nil {
		return SnapshotFile{}, err
	}
	f := SnapshotFile{file, info.Size()}
	if err := checkFormat(f); err != nil {
		return SnapshotFile{}, err
	}
	return f, nil
}

func useDestination(name string) string {
	return fmt.Sprintf(`give its directory, %s, to "kvorum restore" or "kvorum backup download"`, shell.Quote(filepath.Dir(name)))
}

func changesError(name string) error {
	return errors.New("it has only the changes since a backup: " + useDestination(name))
}

// checkDecoded returns an error unless a decompressed file is a whole snapshot.
func checkDecoded(f SnapshotFile, name string) error {
	if err := checkFormat(f); err != nil {
		return fmt.Errorf("after decompression, %w", err)
	}
	if content, err := Open(f, f.Size); err == nil && slices.Contains(content.Buckets(), TimesBucket) {
		return changesError(name)
	}
	return nil
}

// formats are the foreign formats in which a snapshot may arrive.
var formats = []struct {
	offset      int
	magic       string
	name, steps string
}{
	{0, "\x1f\x8b", "compressed with gzip", "run gunzip"},
	{0, "BZh", "compressed with bzip2", "run bunzip2"},
	{0, "\xfd7zXZ\x00", "compressed with xz", "run unxz"},
	{0, "\x04\x22\x4d\x18", "compressed with LZ4", "run unlz4"},
	{0, "PK\x03\x04", "a ZIP archive", "run unzip"},
	{257, "ustar", "a tar archive", "run tar -xf"},
	{0, "Salted__", "encrypted with OpenSSL", "decrypt it"},
	{0, "-----BEGIN AGE", "encrypted with age, as text", "run age -d"},
	{0, "-----BEGIN PGP", "encrypted with OpenPGP", "run gpg -d"},
}

// checkFormat returns an error if a file has another format than a database. It accepts one whose first page is damaged,
// because the second can replace that.
func checkFormat(f SnapshotFile) error {
	head := make([]byte, snapshotHeadBytes)
	n, _ := f.ReadAt(head, 0) // the reader of the content reports errors
	head = head[:n]
	for _, f := range formats {
		if len(head) > f.offset && bytes.HasPrefix(head[f.offset:], []byte(f.magic)) {
			return fmt.Errorf("it is %s: %s first", f.name, f.steps)
		}
	}
	_, err := Open(f, f.Size)
	if !errors.Is(err, ErrNoDatabase) || len(bytes.Trim(head, "\x00\xff")) == 0 { // empty or erased: damaged
		return nil
	}
	isControl := func(r rune) bool { return r < ' ' && !strings.ContainsRune("\t\r\n", r) }
	if !bytes.ContainsFunc(head, isControl) {
		return errors.New(`it is text, not an etcd database: to load an export, use "kvorum apply"`)
	}
	return errors.New("it is not an etcd database, and its format is unknown")
}

// isZstd also accepts a file that begins with a skippable frame, as those of pzstd do.
func isZstd(head []byte) bool {
	const skippableMagic = 0x184d2a50 // the last four bits are free
	return bytes.HasPrefix(head, []byte(zstdMagic)) || (len(head) >= 4 && binary.LittleEndian.Uint32(head)&^0xf == skippableMagic)
}

// decode decrypts and decompresses a file into an unlinked one, of which a crash leaves nothing.
func (o SnapshotOptions) decode(ctx context.Context, from *bufio.Reader) (_ SnapshotFile, err error) {
	if head, _ := from.Peek(len(ageMagic)); string(head) == ageMagic {
		if from, err = o.decrypt(from); err != nil {
			return SnapshotFile{}, err
		}
	}
	var plain io.Reader = from
	if head, _ := from.Peek(len(zstdMagic)); isZstd(head) {
		d, err := zstd.NewReader(from, zstd.WithDecoderConcurrency(1))
		if err != nil {
			return SnapshotFile{}, err
		}
		defer d.Close()
		plain = d
	}
	f := SnapshotFile{}
	if f.File, err = os.CreateTemp(existing(o.TempDir), ".kvorum-snapshot-*"); err != nil {
		return SnapshotFile{}, fmt.Errorf("create a temporary file for its content: %w", err)
	}
	defer context.AfterFunc(ctx, func() { f.File.Close() })() // ends the copy
	if err = os.Remove(f.Name()); err == nil {
		f.Size, err = io.Copy(f.File, plain)
	}
	if err != nil {
		f.Close()
		return SnapshotFile{}, fmt.Errorf("decompress it: %w", errors.Join(ctx.Err(), err))
	}
	return f, nil
}

func (o SnapshotOptions) decrypt(from io.Reader) (*bufio.Reader, error) {
	if o.IdentityFile == "" {
		return nil, errors.New("it is encrypted with age: name the file with its private key in --identity of kvorum")
	}
	text, err := readonce.File(o.IdentityFile)
	if err != nil {
		return nil, err
	}
	identities, err := age.ParseIdentities(bytes.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", o.IdentityFile, err)
	}
	plain, err := age.Decrypt(from, identities...)
	return bufio.NewReader(plain), err
}

// existing returns the deepest directory of a path that exists, or "" for "".
func existing(path string) string {
	for path != "" && filepath.Dir(path) != path {
		if _, err := os.Stat(path); err == nil {
			break
		}
		path = filepath.Dir(path)
	}
	return path
}
