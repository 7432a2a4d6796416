package table

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"

	"github.com/kvorum/kvorum/internal/server/storage/rowfile"
)

// Gap is a part of a file that cannot be read. The rows in it have keys above After and below
// Before. Either is nil if the gap reaches the beginning or the end of the file.
type Gap struct {
	Path          string
	After, Before []byte
}

// Salvage copies every row that can be read from the files of the table in o.Dir to an empty
// table. It needs neither markers nor the manifest, and changes nothing in o.Dir.
func Salvage(o Options, to Table) ([]Gap, error) {
	dir, err := currentFolder(o)
	if err != nil {
		return nil, err
	}
	entries, err := o.FS.List(dir)
	if err != nil {
		return nil, fmt.Errorf("table: list folder: %w", err)
	}
	slices.Sort(entries)
	s := salvager{splitKey: o.SplitKey, batch: to.Batch(), newest: map[string]rowfile.Change{}}
	defer s.batch.Close()
	for _, entry := range entries {
		if isRowFile(entry) {
			s.read(o.FS, o.FS.PathJoin(dir, entry))
		}
	}
	return s.gaps, s.finish()
}

// currentFolder returns the folder that the marker names, or else the oldest one: a newer one may
// be an incomplete stage.
func currentFolder(o Options) (string, error) {
	if name, err := atomicfs.ReadMarker(o.FS, o.Dir, markerName); err == nil && name != "" {
		return o.FS.PathJoin(o.Dir, name), nil
	}
	entries, err := o.FS.List(o.Dir)
	if err != nil {
		return "", fmt.Errorf("table: list folder: %w", err)
	}
	if entries = slices.DeleteFunc(entries, func(entry string) bool { return !isFolder(entry) }); len(entries) == 0 {
		return "", fmt.Errorf("table: %s contains no table", o.Dir)
	}
	return o.FS.PathJoin(o.Dir, slices.Min(entries)), nil
}

// salvager merges files. Rows from the split key on are written only once, so it copies them at
// once and applies their deletions last. The other rows are few, and are merged in memory.
type salvager struct {
	splitKey []byte
	batch    Batch
	failed   error
	gaps     []Gap

	newest    map[string]rowfile.Change // latest change of each key below the split key
	deletions []rowfile.Change          // range deletions, and deletions of rows from the split key on
}

func (s *salvager) read(files FS, path string) {
	f, err := rowfile.OpenScan(files, path)
	if errors.Is(err, fs.ErrPermission) {
		s.failed = cmp.Or(s.failed, err)
	}
	if err != nil {
		s.gaps = append(s.gaps, Gap{Path: path})
		return
	}
	defer f.Close()
	var last []byte
	inGap := false
	err = f.Salvage(func(c rowfile.Change) {
		if c.End == nil {
			if inGap {
				s.gaps[len(s.gaps)-1].Before, inGap = bytes.Clone(c.Key), false
			}
			last = append(last[:0], c.Key...)
		}
		s.add(c)
	}, func() {
		if !inGap {
			s.gaps, inGap = append(s.gaps, Gap{Path: path, After: bytes.Clone(last)}), true
		}
	})
	if err != nil {
		s.gaps = append(s.gaps, Gap{Path: path})
	}
}

func (s *salvager) add(c rowfile.Change) {
	once := bytes.Compare(c.Key, s.splitKey) >= 0
	if once && !c.Deleted {
		s.batch.Set(c.Key, c.Value)
		s.commitLarge()
		return
	}
	c.Key, c.End, c.Value = bytes.Clone(c.Key), bytes.Clone(c.End), bytes.Clone(c.Value)
	if once || c.End != nil {
		s.deletions = append(s.deletions, c)
	} else if known, ok := s.newest[string(c.Key)]; !ok || c.Sequence > known.Sequence {
		s.newest[string(c.Key)] = c
	}
}

func (s *salvager) commitLarge() {
	if s.batch.Bytes() >= 1<<20 {
		s.failed = cmp.Or(s.failed, s.batch.Commit())
	}
}

// finish replays the collected changes in their original order.
func (s *salvager) finish() error {
	changes := s.deletions
	for _, c := range s.newest {
		changes = append(changes, c)
	}
	slices.SortFunc(changes, func(a, b rowfile.Change) int { return cmp.Compare(a.Sequence, b.Sequence) })
	for _, c := range changes {
		switch {
		case c.End != nil:
			s.batch.DeleteRange(c.Key, c.End)
		case c.Deleted:
			s.batch.Delete(c.Key)
		default:
			s.batch.Set(c.Key, c.Value)
		}
		s.commitLarge()
	}
	return cmp.Or(s.failed, s.batch.Commit())
}

// Mend re-creates the missing markers of the table in o.Dir from the names of its other files, and
// deletes Pebble's options files, which hold no data. It may choose an outdated manifest, so o.FS
// should keep the changes in memory.
func Mend(o Options) error {
	dir, err := currentFolder(o)
	if err != nil {
		return err
	}
	entries, err := o.FS.List(dir)
	if err != nil {
		return fmt.Errorf("table: list folder: %w", err)
	}
	manifest := ""
	for _, entry := range entries {
		if strings.HasPrefix(entry, "MANIFEST-") {
			manifest = max(manifest, entry)
		}
		if strings.HasPrefix(entry, "OPTIONS-") {
			err = errors.Join(err, o.FS.Remove(o.FS.PathJoin(dir, entry)))
		}
	}
	return errors.Join(err,
		mendMarker(o.FS, o.Dir, markerName, o.FS.PathBase(dir)),
		mendMarker(o.FS, dir, "manifest", manifest),
		mendMarker(o.FS, dir, "format-version", pebbleFormat.String()))
}

// Rewind removes the last change from the manifest of the table in o.Dir, and so returns to the files that the table
// had before its last flush or compaction. It returns false if there is no change left. o.FS should keep the changes
// in memory.
func Rewind(o Options) (bool, error) {
	dir, err := currentFolder(o)
	if err != nil {
		return false, err
	}
	name, err := atomicfs.ReadMarker(o.FS, dir, "manifest")
	if err != nil {
		return false, fmt.Errorf("table: read marker: %w", err)
	}
	name = o.FS.PathJoin(dir, name)
	f, err := o.FS.Open(name)
	if err != nil {
		return false, err
	}
	manifest, err := io.ReadAll(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return false, err
	}

	var last int64 // offset of the last complete record
	for records := record.NewReader(bytes.NewReader(manifest), 0); ; {
		offset := records.Offset()
		r, err := records.Next()
		if err == nil {
			_, err = io.Copy(io.Discard, r)
		}
		if err != nil {
			break
		}
		last = offset
	}
	if last == 0 {
		return false, nil
	}
	return true, writeFile(o.FS, name, manifest[:last])
}

func mendMarker(files FS, dir, name, value string) error {
	marker, current, err := atomicfs.LocateMarker(files, dir, name)
	if err != nil {
		return fmt.Errorf("table: read marker: %w", err)
	}
	defer marker.Close()
	if current != "" || value == "" {
		return nil
	}
	return marker.Move(value)
}
