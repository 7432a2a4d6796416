//go:build !linux && !darwin

package durable

import (
	"io/fs"
	"os"
)

func metadataOf(info fs.FileInfo) metadata { return metadata{mode: info.Mode(), uid: -1, gid: -1} }

func readAttributes(string) map[string][]byte { return nil }

func readAttribute(string, string) []byte { return nil }

func setAttribute(*os.File, string, []byte) {}
