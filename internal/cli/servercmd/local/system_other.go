//go:build !unix

package local

import "io/fs"

func KeepFilesPrivate() {} // files inherit the directory's permissions

func ReadInBackground() {}

func ownerIn(fs.FileInfo) (uid, gid int) { return 0, 0 }
