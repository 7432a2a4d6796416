package main

import (
	"archive/tar"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/layout"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestPublish_RequiresACleanTaggedVersion(t *testing.T) {
	dir := t.TempDir()
	run := func(args ...string) {
		t.Helper()
		_, err := git(dir, append([]string{"-c", "user.name=a", "-c", "user.email=a@localhost"}, args...)...)
		must(t, err)
	}
	want := func(tag, problem string) {
		t.Helper()
		if err := checkPublishable(dir, tag, "example.com/kvorum"); err == nil || !strings.Contains(err.Error(), problem) {
			t.Errorf("%q: got %v, want %q", tag, err, problem)
		}
	}
	must(t, writeFile(filepath.Join(dir, "internal", "system", "buildinfo", "buildinfo.go"), []byte("const Release = \"v1.2.3\"\n")))
	must(t, writeFile(filepath.Join(dir, "CHANGELOG.md"), []byte("## 1.2.3 (not yet released)\n")))
	run("init", "--quiet")
	run("add", ".")
	run("commit", "--quiet", "-m", "first")
	want("", "needs a tag")
	want("v1.2.3", "does not have the tag")
	run("tag", "v1.2.3")
	want("v1.2.3", "needs the heading")

	must(t, writeFile(filepath.Join(dir, "CHANGELOG.md"), []byte("## 1.2.3\n")))
	want("v1.2.3", "not committed")
	run("commit", "--quiet", "--all", "-m", "second")
	want("v1.2.3", "does not have the tag")
	run("tag", "v1.2.4")
	want("v1.2.4", "the version in internal/system/buildinfo is v1.2.3")
	run("tag", "--force", "--annotate", "-m", "1.2.3", "v1.2.3")
	must(t, checkPublishable(dir, "v1.2.3", "example.com/kvorum"))
}

func TestChart_NamesTheVersionAndTheImage(t *testing.T) {
	out := t.TempDir()
	must(t, writeChart(out, "../..", t.TempDir(), "example.com/team/kvorum", revision{version: "v1.2.3+a", time: time.Unix(1, 0)}))
	file, err := os.Open(filepath.Join(out, "kvorum-1.2.3+a.tgz"))
	must(t, err)
	defer file.Close()
	z, err := gzip.NewReader(file)
	must(t, err)
	files := map[string]string{}
	for archive := tar.NewReader(z); ; {
		h, err := archive.Next()
		if err == io.EOF {
			break
		}
		must(t, err)
		text, err := io.ReadAll(archive)
		must(t, err)
		files[h.Name] = string(text)
	}
	for name, want := range map[string]string{
		"kvorum/Chart.yaml":                 "\nversion: \"1.2.3+a\"\nappVersion: \"v1.2.3-a\"\n",
		"kvorum/values.yaml":                "image:\n  repository: \"example.com/team/kvorum\"\n",
		"kvorum/templates/statefulset.yaml": "kind: StatefulSet",
	} {
		if !strings.Contains(files[name], want) {
			t.Errorf("%s lacks %q:\n%s", name, want, files[name])
		}
	}
}

func TestImageIndex_HasEachArchitectureUnderEachTag(t *testing.T) {
	work, r := t.TempDir(), revision{version: "v1.2.3", time: time.Unix(1, 0)}
	trees := map[string]string{"amd64": filepath.Join(work, "a"), "arm64": filepath.Join(work, "b")}
	for arch, tree := range trees {
		must(t, writeFile(filepath.Join(tree, "bin", "kvorum"), []byte(arch)))
		must(t, writeFile(filepath.Join(tree, "share", "doc", "kvorum", "copyright"), nil))
		must(t, writeImage(tree+".tar", tree, arch, r))
	}
	must(t, writeImageIndex(filepath.Join(work, "images.tar"), work, trees, r))

	root, err := layout.ImageIndexFromPath(filepath.Join(work, "images"))
	must(t, err)
	tags, err := root.IndexManifest()
	must(t, err)
	var got []string
	for _, tag := range tags.Manifests {
		index, err := root.ImageIndex(tag.Digest)
		must(t, err)
		platforms, err := index.IndexManifest()
		must(t, err)
		for _, p := range platforms.Manifests {
			image, err := index.Image(p.Digest)
			must(t, err)
			config, err := image.ConfigFile()
			must(t, err)
			got = append(got, tag.Annotations[tagAnnotation], p.Platform.String(), config.Architecture, config.Config.User)
		}
	}
	const want = "v1.2.3 linux/amd64 amd64 65532:65532 v1.2.3 linux/arm64 arm64 65532:65532 " +
		"v1.2.3-kubeadm linux/amd64 amd64 0:0 v1.2.3-kubeadm linux/arm64 arm64 0:0"
	if strings.Join(got, " ") != want {
		t.Errorf("got %v, want %s", got, want)
	}
}
