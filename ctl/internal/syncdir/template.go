package syncdir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"text/template"

	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/internal/folder"
)

// fileTemplate makes a file from the keys of a folder.
type fileTemplate struct {
	source string
	file   string
}

// parseTemplate reads TEMPLATE:FILE, and checks the template.
func parseTemplate(text string) (fileTemplate, error) {
	source, file, found := strings.Cut(text, ":")
	if !found || source == "" || file == "" {
		return fileTemplate{}, exit.BadArgsf("--template %q: expected TEMPLATE:FILE", text)
	}
	t := fileTemplate{source, file}
	if _, err := t.parse(folder.Folder{}, nil); err != nil {
		return t, &exit.Failure{Code: exit.InvalidInput, Err: err}
	}
	return t, nil
}

// keyPair is a key in a template.
type keyPair struct{ Key, Name, Value string }

// parse returns the template with functions that read the keys of f, and services.
func (t fileTemplate) parse(f folder.Folder, services *templateServices) (*template.Template, error) {
	text, err := os.ReadFile(t.source)
	if err != nil {
		return nil, err
	}
	return template.New(filepath.Base(t.source)).Option("missingkey=error").Funcs(template.FuncMap{
		"key": func(name string) (string, error) {
			e, exists := f.Keys[name]
			if !exists {
				return "", fmt.Errorf("there is no key %q: use keyOr, if it may be missing", name)
			}
			return string(e.Value), nil
		},
		"keyOr": func(name, other string) string {
			if e, exists := f.Keys[name]; exists {
				return string(e.Value)
			}
			return other
		},
		"exists": func(name string) bool {
			_, exists := f.Keys[name]
			return exists
		},
		"keys": func(prefix string) (all []keyPair) {
			for _, name := range f.Names() {
				if strings.HasPrefix(name, prefix) && !strings.HasSuffix(name, "/") { // not the marks of v2 directories
					all = append(all, keyPair{name, path.Base(name), string(f.Keys[name].Value)})
				}
			}
			return all
		},
		"service": services.instances,
		"split":   func(separator, text string) []string { return strings.Split(text, separator) },
		"join":    func(separator string, parts []string) string { return strings.Join(parts, separator) },
		"trim":    strings.TrimSpace,
		"json": func(text string) (v any, err error) {
			err = json.Unmarshal([]byte(text), &v)
			return v, err
		},
	}).Parse(string(text))
}

// write replaces the file, and reports whether its content has changed.
func (t fileTemplate) write(f folder.Folder, services *templateServices) (bool, error) {
	parsed, err := t.parse(f, services)
	if err != nil {
		return false, err
	}
	var out bytes.Buffer
	if err := parsed.Execute(&out, nil); err != nil {
		return false, err
	}
	if now, err := os.ReadFile(t.file); err == nil && bytes.Equal(now, out.Bytes()) {
		return false, nil
	} else if err != nil && !errors.Is(err, os.ErrNotExist) {
		return false, err
	}
	if err := os.MkdirAll(filepath.Dir(t.file), 0o755); err != nil {
		return false, err
	}
	return true, folder.ReplaceFile(t.file, out.Bytes())
}
