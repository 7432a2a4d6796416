// Package console serves the files of the web console at /ui/.
//
// The files come with a policy under which a browser runs no other code: whatever text a page
// shows, it cannot become a script. Other sites cannot embed the pages.
package console

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"io/fs"
	"net/http"
	"path"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

// Path is where the console is served.
const Path = "/ui/"

const policy = "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; img-src 'self' data:; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// file is a file in the form in which it is sent.
type file struct {
	kind      string // media type
	immutable bool   // its name changes with its content
	plain     []byte
	zipped    []byte // gzip-compressed content; nil if it saves less than a tenth
}

// hashed matches names that contain a hash of the content.
var hashed = regexp.MustCompile(`-[0-9A-Za-z]{8,}\.[a-z0-9]+$`)

// Handler returns the handler of Path. It reads the files when the first one is requested.
func Handler(files fs.FS) http.Handler {
	load := sync.OnceValues(func() (map[string]*file, error) { return read(files) })
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("X-Frame-Options", "DENY")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			h.Set("Allow", "GET, HEAD")
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		all, err := load()
		if err != nil {
			http.Error(w, "The files of the console cannot be read: "+err.Error(), http.StatusInternalServerError)
			return
		}
		name := strings.TrimPrefix(r.URL.Path, Path)
		if name == "" {
			name = "index.html"
		}
		one, ok := all[name]
		if !ok {
			http.Error(w, "404 page not found", http.StatusNotFound)
			return
		}
		one.serve(w, r)
	})
}

// Root redirects browsers that open the address of a member to the console. All other
// clients receive the same response as for any unknown path.
func Root(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet || !strings.Contains(r.Header.Get("Accept"), "text/html") {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Vary", "Accept")
	http.Redirect(w, r, Path, http.StatusFound)
}

func (f *file) serve(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Type", f.kind)
	h.Set("Cache-Control", "no-store")
	if f.immutable {
		h.Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	body := f.plain
	if f.zipped != nil {
		h.Set("Vary", "Accept-Encoding")
		if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
			h.Set("Content-Encoding", "gzip")
			body = f.zipped
		}
	}
	h.Set("Content-Length", strconv.Itoa(len(body)))
	if r.Method == http.MethodGet {
		_, _ = w.Write(body) // the client may have disconnected
	}
}

func read(files fs.FS) (map[string]*file, error) {
	all := map[string]*file{}
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		all[name] = newFile(name, content)
		return nil
	})
	return all, err
}

// kinds are the media types of the console's files. Those of package mime depend on the machine.
var kinds = map[string]string{
	".html": "text/html; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8",
	".txt": "text/plain; charset=utf-8", ".svg": "image/svg+xml", ".woff2": "font/woff2",
}

func newFile(name string, content []byte) *file {
	f := &file{kind: cmp.Or(kinds[path.Ext(name)], "application/octet-stream"), immutable: hashed.MatchString(name), plain: content}
	var b bytes.Buffer
	z, err := gzip.NewWriterLevel(&b, gzip.BestCompression)
	if err != nil {
		panic("console: the level of compression is valid: " + err.Error())
	}
	_, _ = z.Write(content) // writes to a bytes.Buffer cannot fail
	_ = z.Close()
	if b.Len() < len(content)*9/10 {
		f.zipped = b.Bytes()
	}
	return f
}
