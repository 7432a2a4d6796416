package durable

import "io/fs"

// OwnerOf returns the ID of the user who owns a file, or -1 if that is unknown on this system.
func OwnerOf(info fs.FileInfo) int { return metadataOf(info).uid }
