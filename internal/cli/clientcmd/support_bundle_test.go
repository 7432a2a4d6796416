//go:build process

package clientcmd

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// Secrets are in everything that a member knows. None of them is in a bundle, which a user with
// the role system:monitor can make.
func TestSupportBundle_ContainsNoSecrets(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "SECRET-access-key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "SECRET-aws")
	cert, key := authority.New(t, "test").Issue("m1").Files(t)
	server := process.Start(t, process.Options{Cert: cert, Key: key, Flags: []string{
		"--bcrypt-cost=4", "--enable-pprof", "--warning-unary-request-duration=1ns", "--log-level=debug",
		"--discovery-password=SECRET-discovery", "--follow-user=u:SECRET-follow",
		"--backup-to=s3://backups?endpoint=http%3A%2F%2Fkey%3ASECRET-s3%40127.0.0.1:1", "--cors=https://u:SECRET-cors@page.example",
	}})
	run := func(args ...string) string {
		t.Helper()
		code, out, errs := runCommand("kvorum", "", append(args, "--endpoints="+server.ClientAddr)...)
		if code != 0 {
			t.Fatalf("%v: %s", args, errs)
		}
		return out
	}
	const root = "--user=root:SECRET-root"
	run("put", "SECRET-name", "SECRET-value")
	run("user", "add", "root:SECRET-root")
	run("user", "grant-role", "root", "root")
	run("user", "add", "watcher:SECRET-watcher")
	run("user", "grant-role", "watcher", "system:monitor")
	run("auth", "enable")
	run("put", "SECRET-name", "SECRET-value", root)

	for _, withKeys := range []bool{false, true} {
		file := filepath.Join(t.TempDir(), "bundle.tar.gz")
		args := []string{"support-bundle", "--user=watcher:SECRET-watcher", "--profile=0", "--output=" + file}
		if withKeys {
			args = append(args, "--with-keys")
		}
		printed := run(args...)
		files := unpack(t, file)
		files["the output"] = []byte(printed)
		for _, name := range []string{"README.txt", "doctor.txt", "cluster.json", "members/m1/settings.json", "members/m1/log.json", "members/m1/metrics.txt", "members/m1/heap.pprof"} {
			if len(files[name]) == 0 {
				t.Errorf("no %s\n%s", name, printed)
			}
		}
		secret, err := os.ReadFile(key)
		if err != nil {
			t.Fatal(err)
		}
		lines := slices.Concat([][]byte{[]byte("SECRET-"), []byte("PRIVATE KEY")}, bytes.Split(bytes.TrimSpace(secret), []byte("\n"))[1:2])
		for name, text := range files {
			if withKeys && name == "members/m1/log.json" {
				if !bytes.Contains(text, []byte("SECRET-name")) {
					t.Error("--with-keys: the log names no keys")
				}
				text = bytes.ReplaceAll(text, []byte("SECRET-name"), nil)
			}
			for _, one := range lines {
				if at := bytes.Index(text, one); at >= 0 {
					t.Errorf("%s contains %.200q", name, text[max(0, at-50):])
				}
			}
		}
	}
}

// unpack returns the files of an archive without the directory that contains them. Profiles are
// decompressed.
func unpack(t *testing.T, file string) map[string][]byte {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	zip, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string][]byte{}
	for archive := tar.NewReader(zip); ; {
		header, err := archive.Next()
		if err == io.EOF {
			return files
		}
		if err != nil {
			t.Fatal(err)
		}
		var content io.Reader = archive
		if strings.HasSuffix(header.Name, ".pprof") {
			if content, err = gzip.NewReader(archive); err != nil {
				t.Fatal(err)
			}
		}
		_, name, _ := strings.Cut(header.Name, "/")
		if files[name], err = io.ReadAll(content); err != nil {
			t.Fatal(err)
		}
	}
}
