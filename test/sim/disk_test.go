//go:build process

package sim

import (
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// disk is the file system for the log or the storage engine of a member. It stores the
// synced content of each sector and the synced meaning of each file name, so it can
// simulate what a power loss leaves. Directories exist implicitly.
type disk struct {
	vfs.FS // nil: methods that neither of the two uses panic

	rng  *rand.Rand
	tear tearing
	mark func(name string)

	// Pebble opens and removes files in the background, but only until the next event. So only the methods of vfs.FS
	// and vfs.File lock mu.
	mu             sync.Mutex
	names, durable map[string]*inode

	full     bool // no file can grow
	failIn   int  // number of changes until one fails; 0: none
	failed   bool // a change has failed, so all later ones do
	unsynced bool // the change that failed was a sync, so the content of the disk is undefined

	failReadIn int  // number of reads until one fails; 0: none
	ofEngine   bool // it may lie about every file, not only about segments
	liar
}

// tearing describes what a power loss does to unsynced sectors.
type tearing struct {
	lose   int // percent that are not written completely
	garble int // percent of those that contain neither old nor new bytes
}

type inode struct {
	data   []byte
	synced int            // length at the last sync
	dirty  map[int][]byte // synced content of the sectors that have changed

	unreadable []int64 // offsets that no read may cover
}

const sectorBytes = 512

var errDisk = errors.New("input/output error")

func newDisk(rng *rand.Rand, tear tearing, mark func(string)) *disk {
	return &disk{rng: rng, tear: tear, mark: mark, names: map[string]*inode{}, durable: map[string]*inode{}}
}

// change is called before each change and returns an error if it must fail.
func (d *disk) change() error {
	if d.failed {
		return errDisk
	}
	if d.failIn > 0 {
		if d.failIn--; d.failIn == 0 {
			d.failed = true
			return errDisk
		}
	}
	return nil
}

func (n *inode) write(b []byte, offset int) {
	end := offset + len(b)
	for s := offset / sectorBytes; s*sectorBytes < end; s++ {
		if _, known := n.dirty[s]; !known {
			from := min(s*sectorBytes, n.synced)
			before := slices.Clone(n.data[from:min((s+1)*sectorBytes, n.synced)])
			if n.dirty == nil {
				n.dirty = map[int][]byte{}
			}
			n.dirty[s] = before
		}
	}
	n.extend(end)
	copy(n.data[offset:], b)
}

func (n *inode) extend(size int) {
	if grow := size - len(n.data); grow > 0 {
		n.data = append(n.data, make([]byte, grow)...)
	}
}

func (n *inode) sync() {
	n.synced = len(n.data)
	clear(n.dirty)
}

// endProcess keeps the unsynced data, which the operating system still has.
func (d *disk) endProcess() {
	if d.unsynced {
		d.loseFiles() // after a failed sync, the cache and the disk differ
	}
	d.failIn, d.failed, d.unsynced = 0, false, false
}

// losePower simulates a power loss.
func (d *disk) losePower() {
	names := map[string]*inode{}
	for _, name := range slices.Sorted(maps.Keys(d.names)) {
		if d.durable[name] == d.names[name] || d.rng.IntN(100) >= d.tear.lose {
			names[name] = d.names[name]
		}
	}
	for _, name := range slices.Sorted(maps.Keys(d.durable)) {
		// A name that was removed or reused may come back.
		if names[name] == nil && (d.names[name] != nil || d.rng.IntN(100) < d.tear.lose) {
			names[name] = d.durable[name]
			d.mark("power lost: removed file came back")
		}
	}
	// A renamed file may exist under both names. From now on these are two files.
	seen := map[*inode]bool{}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		n := names[name]
		if seen[n] {
			n = &inode{data: slices.Clone(n.data), synced: n.synced, dirty: maps.Clone(n.dirty)}
			names[name] = n
		}
		seen[n] = true
	}
	d.names = names
	d.loseFiles()
	d.durable = maps.Clone(d.names)
	d.failIn, d.failed, d.unsynced = 0, false, false
}

func (d *disk) loseFiles() {
	for _, name := range slices.Sorted(maps.Keys(d.names)) {
		d.tearFile(d.names[name])
	}
}

// tearFile loses or tears unsynced sectors of a file.
func (d *disk) tearFile(n *inode) {
	rng, t := d.rng, d.tear
	if len(n.dirty) == 0 && n.synced == len(n.data) {
		return
	}
	if len(n.data) > n.synced && rng.IntN(100) < t.lose {
		n.data = n.data[:n.synced+rng.IntN(len(n.data)-n.synced+1)]
		d.mark("power lost: file cut short")
	}
	for _, s := range slices.Sorted(maps.Keys(n.dirty)) {
		if s*sectorBytes >= len(n.data) {
			continue
		}
		if rng.IntN(100) >= t.lose {
			d.mark("power lost: unsynced sector kept")
			continue
		}
		now := n.data[s*sectorBytes : min((s+1)*sectorBytes, len(n.data))]
		old := make([]byte, len(now))
		copy(old, n.dirty[s])
		if rng.IntN(100) >= t.garble {
			copy(now, old)
			d.mark("power lost: unsynced sector lost")
			continue
		}
		// Bytes that the write has not changed survive. From a random byte on,
		// the others are old, zero or garbage.
		from, kind := rng.IntN(len(now)), rng.IntN(3)
		d.mark([]string{"power lost: sector torn", "power lost: sector zeroed", "power lost: sector garbled"}[kind])
		for i := from; i < len(now); i++ {
			if old[i] == now[i] {
				continue
			}
			switch kind {
			case 0:
				now[i] = old[i]
			case 1:
				now[i] = 0
			case 2:
				now[i] = byte(rng.Uint32())
			}
		}
	}
	n.sync()
}

func (d *disk) PathBase(p string) string              { return path.Base(p) }
func (d *disk) PathJoin(elem ...string) string        { return path.Join(elem...) }
func (d *disk) PathDir(p string) string               { return path.Dir(p) }
func (d *disk) MkdirAll(string, os.FileMode) error    { return d.change() }
func (d *disk) Lock(string) (io.Closer, error)        { return io.NopCloser(nil), nil }
func (d *disk) OpenDir(name string) (vfs.File, error) { return &folder{d: d, name: name}, nil }
func (d *disk) Unwrap() vfs.FS                        { return nil }

func (d *disk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{}, vfs.ErrUnsupported
}

func (d *disk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := d.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	return d.OpenReadWrite(name, category)
}

func (d *disk) Open(name string, _ ...vfs.OpenOption) (vfs.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.names[name]
	if n == nil {
		return nil, os.ErrNotExist
	}
	return &file{d: d, n: n}, nil
}

func (d *disk) OpenReadWrite(name string, _ vfs.DiskWriteCategory, _ ...vfs.OpenOption) (vfs.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.names[name]
	if n == nil {
		if err := d.change(); err != nil {
			return nil, err
		}
		if d.full {
			d.failed = true
			return nil, syscall.ENOSPC
		}
		n = &inode{}
		d.names[name] = n
	}
	return &file{d: d, n: n}, nil
}

func (d *disk) List(dir string) ([]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var names []string
	for name := range d.names {
		if rest, ok := strings.CutPrefix(name, dir+"/"); ok {
			entry, _, _ := strings.Cut(rest, "/")
			names = append(names, entry)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

func (d *disk) Rename(from, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.change(); err != nil {
		return err
	}
	if d.names[from] == nil {
		return os.ErrNotExist
	}
	d.names[to] = d.names[from]
	delete(d.names, from)
	return nil
}

func (d *disk) Remove(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.change(); err != nil {
		return err
	}
	if d.names[name] == nil {
		return os.ErrNotExist
	}
	delete(d.names, name)
	return nil
}

func (d *disk) RemoveAll(dir string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.names, func(name string, _ *inode) bool { return strings.HasPrefix(name, dir+"/") })
	return nil
}

type fileInfo struct {
	vfs.FileInfo
	size int64
}

func (i fileInfo) Size() int64 { return i.size }

func (d *disk) Stat(name string) (vfs.FileInfo, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.names[name]
	if n == nil {
		return nil, os.ErrNotExist
	}
	return fileInfo{size: int64(len(n.data))}, nil
}

type folder struct {
	vfs.File
	d    *disk
	name string
}

func (f *folder) Close() error { return nil }

func (f *folder) Sync() error {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	if err := f.d.change(); err != nil {
		return err
	}
	f.d.durable = maps.Clone(f.d.names)
	return nil
}

type file struct {
	vfs.File
	d      *disk
	n      *inode
	offset int64 // of Read and Write
}

func (f *file) Close() error { return nil }
func (f *file) Fd() uintptr  { return vfs.InvalidFd }

func (f *file) Stat() (vfs.FileInfo, error) { return fileInfo{size: int64(len(f.n.data))}, nil }
func (f *file) Prefetch(_, _ int64) error   { return nil }
func (f *file) SyncTo(int64) (bool, error)  { return false, nil }

func (f *file) Read(b []byte) (int, error) {
	n, err := f.ReadAt(b, f.offset)
	f.offset += int64(n)
	return n, err
}

func (f *file) Write(b []byte) (int, error) {
	n, err := f.WriteAt(b, f.offset)
	f.offset += int64(n)
	return n, err
}

func (f *file) ReadAt(b []byte, offset int64) (int, error) {
	for _, bad := range f.n.unreadable {
		if offset <= bad && bad < offset+int64(len(b)) {
			return 0, errDisk
		}
	}
	if f.d.failReadIn > 0 {
		if f.d.failReadIn--; f.d.failReadIn == 0 {
			f.d.mark("read failed")
			return 0, errDisk
		}
	}
	if offset >= int64(len(f.n.data)) {
		return 0, io.EOF
	}
	n := copy(b, f.n.data[offset:])
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

func (f *file) WriteAt(b []byte, offset int64) (int, error) {
	if err := f.d.change(); err != nil {
		part := f.d.rng.IntN(len(b) + 1)
		f.n.write(b[:part], int(offset))
		return part, err
	}
	if f.d.full && int(offset)+len(b) > len(f.n.data) {
		f.d.failed = true
		return 0, syscall.ENOSPC
	}
	if f.d.divertWrite(f.n, b, int(offset)) {
		f.n.extend(int(offset) + len(b))
	} else {
		f.n.write(b, int(offset))
	}
	return len(b), nil
}

func (f *file) Sync() error {
	if err := f.d.change(); err != nil {
		f.d.unsynced = true
		return err
	}
	if !f.d.skipSync(f.n) {
		f.n.sync()
	}
	return nil
}

func (f *file) SyncData() error { return f.Sync() }
