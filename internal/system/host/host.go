// Package host reads what the operating system reports about a member's data directory and process, and decides
// which of it is a problem. Members report these facts to each other, and "kvorum doctor" reads them directly where a
// member is stopped.
package host

import (
	"fmt"

	"github.com/dustin/go-humanize"
)

// Facts describe a host. A zero value means unknown.
type Facts struct {
	DataLost bool `json:"data_lost,omitempty"` // the data directory was deleted or replaced while its member ran

	FileSystem string  `json:"file_system"` // file system of the data directory, such as ext4
	DiskBytes  int64   `json:"disk_bytes"`
	DiskFree   int64   `json:"disk_free"` // bytes available to this user
	SyncMS     float64 `json:"sync_ms"`   // how long the disk usually takes to sync, in milliseconds
	Swapped    int64   `json:"swapped"`   // bytes of the process that are not in memory
	Files      int64   `json:"files"`     // number of open files and connections
	FilesMax   int64   `json:"files_max"`

	Inodes     int64 `json:"inodes,omitempty"` // total inodes; zero if the file system has no fixed number
	InodesFree int64 `json:"inodes_free,omitempty"`

	// The rest is known only to a running server.

	Kernel string `json:"kernel,omitempty"` // equal for members on the same host

	Memory        int64 `json:"memory,omitempty"`          // bytes that the process may use
	MemoryAtStart int64 `json:"memory_at_start,omitempty"` // Memory when the caches were sized

	Connections     int64  `json:"connections,omitempty"`     // open connections on all ports
	ConnectionsMax  int64  `json:"connections_max,omitempty"` // limit at which clients are rejected
	Busiest         string `json:"busiest,omitempty"`         // address with the most connections, if they are running out
	BusiestHolds    int64  `json:"busiest_holds,omitempty"`
	Exposed         bool   `json:"exposed,omitempty"`          // it listens for clients on more than loopback addresses
	Anonymous       bool   `json:"anonymous,omitempty"`        // at such an address, it accepts clients without a certificate
	OwnCA           bool   `json:"own_ca,omitempty"`           // the cluster issues the certificates of its members
	CertificateFile string `json:"certificate_file,omitempty"` // contains the certificate that expires first
	CertificateIsCA bool   `json:"certificate_is_ca,omitempty"`
	ForeignCallers  string `json:"foreign_callers,omitempty"` // hosts with another CA that call a sole member
}

// Problem is what should be changed on a machine.
type Problem struct {
	ID       string // stable, for scripts
	Urgent   bool
	Title    string // without its subject, the name of the member: "has …"
	Text     string
	Commands []string
}

// A disk is almost full if less than a tenth of it is free, and also less than lowDiskBytes. The same rule applies to
// inodes, with lowInodes.
const (
	lowDiskPart  = 10
	lowDiskBytes = 10 << 30
	lowInodes    = 10_000
)

// MountPointHint accompanies a du command, which searches only one file system.
const MountPointHint = "If the data directory is on a separate disk, give du its mount point instead of /."

// Durations of a sync, in milliseconds. A disk for databases takes less than 10.
const (
	slowSync     = 30
	verySlowSync = 200
)

// filesMax is the part of the files that may be open before it is a problem.
const filesMax = 0.8

// swappedMax is what the system may move to swap: parts of a process that it never uses.
const swappedMax = 64 << 20

// ConnectionsRunOut reports whether the member is close to its limit of connections.
func (f Facts) ConnectionsRunOut() bool {
	return f.ConnectionsMax > 0 && float64(f.Connections) > filesMax*float64(f.ConnectionsMax)
}

// Problems returns the problems of a machine.
func (f Facts) Problems() (all []Problem) {
	if f.ForeignCallers != "" {
		all = append(all, Problem{
			ID: "second-cluster", Urgent: true, Title: "receives connections from members of another cluster, from " + f.ForeignCallers,
			Text: "If it was one of them and has lost its data, it has bootstrapped a second cluster. Stop it, run " +
				"this command on one of those hosts, and follow its output. Otherwise stop those members.",
			Commands: []string{"kvorum join-token --rejoin"},
		})
	}
	if low := min(f.DiskBytes/lowDiskPart, lowDiskBytes); f.DiskBytes > 0 && f.DiskFree < low {
		all = append(all, Problem{
			ID: "disk-almost-full", Urgent: f.DiskFree < low/4, Title: fmt.Sprintf("has only %s free on its disk", humanize.IBytes(uint64(f.DiskFree))),
			Text:     "A member with a full disk stores no writes. Delete unrelated files, or enlarge the disk. " + MountPointHint,
			Commands: []string{"du -xh -d 2 / | sort -h | tail"},
		})
	}
	if low := min(f.Inodes/lowDiskPart, lowInodes); f.InodesFree < low {
		all = append(all, Problem{
			ID: "inodes-almost-used", Urgent: f.InodesFree < low/4,
			Title: fmt.Sprintf("has only %d free inodes on its disk", f.InodesFree),
			Text: "A member stops when it cannot create a file, regardless of free space. " +
				"Delete unrelated small files. " + MountPointHint,
			Commands: []string{"du -x --inodes -d 3 / | sort -n | tail"},
		})
	}
	switch f.FileSystem {
	case "tmpfs", "ramfs":
		all = append(all, Problem{
			ID: "data-in-memory", Urgent: true, Title: "keeps its data in memory (" + f.FileSystem + ")",
			Text: "The data is lost when the machine restarts. Move the data directory to a disk.",
		})
	case "overlay":
		all = append(all, Problem{
			ID: "data-in-container", Urgent: true, Title: "keeps its data in its container (" + f.FileSystem + ")",
			Text: "The data is deleted with the container. Mount a volume on the data directory.",
		})
	case "fuse":
		all = append(all, Problem{
			ID: "data-on-fuse", Title: "keeps its data on a FUSE file system (" + f.FileSystem + ")",
			Text: "Examples are GlusterFS, JuiceFS and sshfs. Each write waits for the FUSE daemon, and some lose synced data when it or its server fails. Move the data directory to a local disk.",
		})
	case "nfs", "smb", "cifs", "ceph", "9p", "afs":
		all = append(all, Problem{
			ID: "data-on-network", Title: "keeps its data on a network file system (" + f.FileSystem + ")",
			Text: "Each write waits for it, and some lose synced data when their server fails. Move the data directory to a local disk.",
		})
	}
	if f.SyncMS > slowSync {
		all = append(all, Problem{
			ID: "disk-slow", Urgent: f.SyncMS > verySlowSync, Title: fmt.Sprintf("takes %.0f ms to sync its disk", f.SyncMS),
			Text:     "Each write waits for the disks of a quorum. Look for other programs that write to this disk, or give the log a faster, dedicated disk (--wal-dir).",
			Commands: []string{"iostat -x 1"},
		})
	}
	if f.FilesMax > 0 && float64(f.Files) > filesMax*float64(f.FilesMax) {
		all = append(all, Problem{
			ID: "files-almost-used", Urgent: true, Title: fmt.Sprintf("has %d files and connections open, of %d", f.Files, f.FilesMax),
			Text: "At the limit it rejects connections. Raise the limit: LimitNOFILE=65536 in the systemd unit, or ulimit -n.",
		})
	}
	if f.ConnectionsRunOut() {
		p := Problem{
			ID: "connections-almost-used", Urgent: true,
			Title: fmt.Sprintf("has %d connections open, of %d", f.Connections, f.ConnectionsMax),
			Text:  "At the limit it rejects clients. Raise --max-connections or the limit of open files.",
		}
		if f.Busiest != "" {
			p.Text += fmt.Sprintf(" %s holds %d of them: check whether a client there leaks connections.",
				f.Busiest, f.BusiestHolds)
		}
		all = append(all, p)
	}
	if f.Memory > 0 && f.Memory < f.MemoryAtStart/4*3 {
		all = append(all, Problem{
			ID: "memory-limit-lowered",
			Title: fmt.Sprintf("may use only %s of memory, but started with %s",
				humanize.IBytes(uint64(f.Memory)), humanize.IBytes(uint64(f.MemoryAtStart))),
			Text: "Its caches are sized for the previous limit. Restart it, or raise the limit again.",
		})
	}
	if f.Swapped > swappedMax {
		all = append(all, Problem{
			ID:       "swapping",
			Title:    fmt.Sprintf("has %s of its memory in swap", humanize.IBytes(uint64(f.Swapped))),
			Text:     "Requests wait until it is read back. Give the machine more memory or turn swap off, or start the member with --memory-mlock.",
			Commands: []string{"swapoff -a"},
		})
	}
	if f.DataLost {
		all = append(all, Problem{
			ID: "data-dir-lost", Urgent: true, Title: "has lost its data directory",
			Text: "It accepts no writes. If it is the only member, save its data before you stop it. " +
				"Otherwise replace it.",
			Commands: []string{"kvorum snapshot save rescued.db"},
		})
	}
	return all
}
