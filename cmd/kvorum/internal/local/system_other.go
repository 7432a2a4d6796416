//go:build !unix

package local

import "io/fs"

func KeepFilesPrivate() {} // the directory decides

func ReadInBackground() {}

func ownerIn(fs.FileInfo) (uid, gid int) { return 0, 0 }
