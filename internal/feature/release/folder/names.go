package folder

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// mark is the suffix of the file name for a key that is also a folder. On its own, it stands for an empty path
// segment. Any other % in a file name begins a %XX escape.
const mark = "%"

// fileOf returns the path of the file for a key, with slashes. A key that is also a folder
// needs a name that differs from that of the directory.
func fileOf(key string, isFolder, dotfiles bool) string {
	parts := strings.Split(key, "/")
	for i, part := range parts {
		parts[i] = fileName(part, dotfiles)
	}
	path := strings.Join(parts, "/")
	if isFolder {
		path += mark
	}
	return path
}

func fileName(part string, dotfiles bool) string {
	if part == "" {
		return mark
	}
	var out strings.Builder
	for i := 0; i < len(part); {
		r, n := utf8.DecodeRuneInString(part[i:])
		invalid := r == utf8.RuneError && n == 1
		leadingDot := i == 0 && isSkipped(part, dotfiles)
		if invalid || !unicode.IsPrint(r) || r == '%' || r == '\\' || leadingDot {
			for _, b := range []byte(part[i : i+n]) {
				fmt.Fprintf(&out, "%%%02X", b)
			}
		} else {
			out.WriteString(part[i : i+n])
		}
		i += n
	}
	return out.String()
}

// isSkipped reports whether a file or directory with a name is never the copy of a key. A key with that name is escaped.
func isSkipped(name string, dotfiles bool) bool {
	switch {
	case !strings.HasPrefix(name, "."):
		return false
	case name == ".", strings.HasPrefix(name, ".."): // FD2; a volume of Kubernetes also has each file again in ..data
		return true
	}
	return !dotfiles || isBookkeeping(name)
}

var gitNames = []string{".git", ".gitattributes", ".gitignore", ".gitkeep", ".gitmodules"}

// isBookkeeping reports whether a name that begins with a dot belongs to Git or kvorum. Some file systems ignore the case
// of a name, and dots and spaces at its end.
func isBookkeeping(name string) bool {
	name = strings.ToLower(strings.TrimRight(name, ". "))
	return slices.Contains(gitNames, name) || strings.Contains(name, ".kvorum")
}

// keyOf returns the key for the path of a file, with slashes.
func keyOf(path string) (string, error) {
	parts := strings.Split(path, "/")
	for i, part := range parts {
		if i == len(parts)-1 && len(part) > len(mark) {
			part = strings.TrimSuffix(part, mark)
		}
		if part == mark {
			parts[i] = ""
			continue
		}
		var out strings.Builder
		for j := 0; j < len(part); j++ {
			if part[j] != '%' {
				out.WriteByte(part[j])
				continue
			}
			if j+2 >= len(part) {
				return "", fmt.Errorf("%s: a %% in a file name must be followed by two hexadecimal digits: write %%25", path)
			}
			b, err := strconv.ParseUint(part[j+1:j+3], 16, 8)
			if err != nil {
				return "", fmt.Errorf("%s: a %% in a file name must be followed by two hexadecimal digits: write %%25", path)
			}
			out.WriteByte(byte(b))
			j += 2
		}
		parts[i] = out.String()
	}
	return strings.Join(parts, "/"), nil
}

// nameBytesMax is the maximum length of a file name on common file systems.
const nameBytesMax = 255

// LongNames is the error for keys whose names are too long for files.
type LongNames struct{ Keys []string }

func (e *LongNames) Error() string {
	return fmt.Sprintf("a file name is limited to %d bytes, which is too short for the key %.60q…", nameBytesMax, e.Keys[0])
}

// files returns the path of the file for each key.
func (f Folder) files() (map[string]string, error) {
	folders := map[string]bool{}
	for key := range f.Keys {
		for i := len(key) - 1; i >= 0; i-- {
			if key[i] == '/' {
				if folders[key[:i]] {
					break
				}
				folders[key[:i]] = true
			}
		}
	}
	files := make(map[string]string, len(f.Keys))
	var long []string
	for key := range f.Keys {
		file := fileOf(key, folders[key], f.Dotfiles)
		files[key] = file
		if len(file) > nameBytesMax && slices.ContainsFunc(strings.Split(file, "/"), func(name string) bool { return len(name) > nameBytesMax }) {
			long = append(long, key)
		}
	}
	if len(long) > 0 {
		slices.Sort(long)
		return nil, &LongNames{long}
	}
	return files, nil
}

// checkCase returns an error if two paths collide on a case-insensitive file system. StateFile must exist, because
// checkCase uses it to detect such a file system.
func checkCase(root *os.Root, files []string) error {
	if _, err := root.Lstat(strings.ToUpper(StateFile)); err != nil {
		return nil
	}
	seen := map[string]string{}
	for _, file := range files {
		for name := file; name != "."; name = path.Dir(name) {
			folded := strings.ToLower(name)
			if other, taken := seen[folded]; taken && other != name {
				return fmt.Errorf("%s and %s differ only in case, which this file system ignores: use a YAML or JSON document", other, name)
			}
			seen[folded] = name
		}
	}
	return nil
}
