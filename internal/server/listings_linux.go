package server

import (
	"encoding/binary"

	"golang.org/x/sys/unix"
)

// listings reports when a directory is listed. Its methods must not be called concurrently.
type listings struct{ inotify int }

func watchListings(dir string) (*listings, error) {
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		return nil, err
	}
	if _, err := unix.InotifyAddWatch(fd, dir, unix.IN_ACCESS); err != nil {
		unix.Close(fd)
		return nil, err
	}
	return &listings{fd}, nil
}

// occurred reports whether a process has listed the directory since the last call. It does not block.
func (l *listings) occurred() (listed bool) {
	const maskAt, nameLengthAt = 4, 12 // byte offsets within an inotify event
	var buffer [4096]byte
	for {
		n, err := unix.Read(l.inotify, buffer[:])
		if err != nil || n <= 0 {
			return listed
		}
		for events := buffer[:n]; len(events) >= unix.SizeofInotifyEvent; {
			mask := binary.NativeEndian.Uint32(events[maskAt:])
			nameLength := binary.NativeEndian.Uint32(events[nameLengthAt:])
			listed = listed || (mask&unix.IN_ACCESS != 0 && nameLength == 0) // named events concern a directory entry
			events = events[unix.SizeofInotifyEvent+nameLength:]
		}
	}
}

func (l *listings) close() {
	unix.Close(l.inotify)
	l.inotify = -1
}
