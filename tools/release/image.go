package main

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/match"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/partial"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// imageUser runs the program unless the container says otherwise.
const imageUser = 65532

// tagAnnotation names an image within an OCI archive.
const tagAnnotation = "org.opencontainers.image.ref.name"

// A variant is one of the images that writeImage describes.
type variant struct{ tag, user string }

func variantsOf(r revision) []variant {
	return []variant{{r.imageTag(), "65532:65532"}, {r.imageTag() + "-kubeadm", "0:0"}}
}

// layoutOf returns the directory in which writeImage leaves the images of a tree.
func layoutOf(tree string) string { return tree + ".image" }

// writeImage writes a file with two images, which contain the binary, its links and the certificates of public
// authorities. They differ in the user: kubeadm gives the data directory to root, and names no user. The file is both an OCI
// archive and what "docker load" reads.
func writeImage(name, tree, arch string, r revision) error {
	content, err := imageContent(tree, r.time)
	if err != nil {
		return err
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content)), nil },
		tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return err
	}
	dir := layoutOf(tree)
	path, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}
	var loaded []dockerImage
	for _, variant := range variantsOf(r) {
		image, err := newImage(layer, arch, variant.user, r)
		if err != nil {
			return err
		}
		if err := path.AppendImage(image, layout.WithAnnotations(map[string]string{
			tagAnnotation:              variant.tag,
			"io.containerd.image.name": "docker.io/library/kvorum:" + variant.tag,
		})); err != nil {
			return err
		}
		found, err := newDockerImage(image, "kvorum:"+variant.tag)
		if err != nil {
			return err
		}
		loaded = append(loaded, found)
	}
	text, err := json.Marshal(loaded)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "manifest.json"), text, 0o644); err != nil {
		return err
	}
	return writeLayout(name, dir, r.time)
}

// writeImageIndex writes an OCI archive for a registry, in which each tag stands for the images of all architectures. trees maps
// each architecture to a tree that was passed to writeImage.
func writeImageIndex(name, work string, trees map[string]string, r revision) error {
	dir := filepath.Join(work, "images")
	path, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}
	for _, variant := range variantsOf(r) {
		var index v1.ImageIndex = empty.Index
		for _, arch := range slices.Sorted(maps.Keys(trees)) {
			image, err := findImage(layoutOf(trees[arch]), variant.tag)
			if err != nil {
				return err
			}
			index = mutate.AppendManifests(index, mutate.IndexAddendum{
				Add: image, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: arch}},
			})
		}
		if err := path.AppendIndex(index, layout.WithAnnotations(map[string]string{tagAnnotation: variant.tag})); err != nil {
			return err
		}
	}
	return writeLayout(name, dir, r.time)
}

// findImage returns the image with a tag from the directory of an OCI layout.
func findImage(dir, tag string) (v1.Image, error) {
	index, err := layout.ImageIndexFromPath(dir)
	if err != nil {
		return nil, err
	}
	found, err := partial.FindImages(index, match.Annotation(tagAnnotation, tag))
	if err != nil {
		return nil, err
	}
	if len(found) != 1 {
		return nil, fmt.Errorf("%s has %d images with the tag %s", dir, len(found), tag)
	}
	return found[0], nil
}

// writeLayout writes the directory of an OCI layout as an archive.
func writeLayout(name, dir string, date time.Time) error {
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	defer file.Close()
	t := tar.NewWriter(file)
	if err := errors.Join(addTree(t, dir, "", date), t.Close()); err != nil {
		return err
	}
	return file.Close()
}

func newImage(layer v1.Layer, arch, user string, r revision) (v1.Image, error) {
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image, err := mutate.Append(image, mutate.Addendum{Layer: layer, History: v1.History{Created: v1.Time{Time: r.time}, CreatedBy: "kvorum"}})
	if err != nil {
		return nil, err
	}
	config, err := image.ConfigFile()
	if err != nil {
		return nil, err
	}
	config = config.DeepCopy()
	config.OS, config.Architecture, config.Created = "linux", arch, v1.Time{Time: r.time}
	config.Config = v1.Config{
		Cmd:          []string{"/usr/local/bin/etcd"},
		Env:          []string{"PATH=/usr/local/bin"},
		ExposedPorts: map[string]struct{}{"2379/tcp": {}, "2380/tcp": {}},
		User:         user,
		WorkingDir:   "/var/lib/kvorum",
		Labels: map[string]string{
			"org.opencontainers.image.title":    "kvorum",
			"org.opencontainers.image.version":  r.version,
			"org.opencontainers.image.revision": r.commit,
			"org.opencontainers.image.licenses": "Apache-2.0",
		},
	}
	return mutate.ConfigFile(image, config)
}

// dockerImage is an entry of the file in which "docker load" finds configuration and layers.
type dockerImage struct {
	Config           string
	RepoTags, Layers []string
}

func newDockerImage(image v1.Image, name string) (dockerImage, error) {
	manifest, err := image.Manifest()
	if err != nil {
		return dockerImage{}, err
	}
	blob := func(d v1.Descriptor) string { return "blobs/sha256/" + d.Digest.Hex }
	found := dockerImage{Config: blob(manifest.Config), RepoTags: []string{name}}
	for _, layer := range manifest.Layers {
		found.Layers = append(found.Layers, blob(layer))
	}
	return found, nil
}

func imageContent(tree string, date time.Time) ([]byte, error) {
	var content bytes.Buffer
	t := tar.NewWriter(&content)
	if err := addTree(t, filepath.Join(tree, "bin"), "usr/local/bin", date); err != nil {
		return nil, err
	}
	// Volumes that are mounted here get this owner.
	for _, dir := range []string{"var/lib/kvorum/", "var/lib/etcd/"} {
		if err := t.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: dir, Mode: 0o700, Uid: imageUser, Gid: imageUser, ModTime: date}); err != nil {
			return nil, err
		}
	}
	// For "backup now" and "dev".
	if err := t.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "tmp/", Mode: 0o1777, ModTime: date}); err != nil {
		return nil, err
	}
	var roots bytes.Buffer
	for root := range bundle.Roots() {
		if root.Constraint == nil { // the file cannot express constraints
			if err := pem.Encode(&roots, &pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}); err != nil {
				return nil, err
			}
		}
	}
	notices, err := os.ReadFile(filepath.Join(tree, "share", "doc", "kvorum", "copyright"))
	if err != nil {
		return nil, err
	}
	for _, file := range []struct{ name, text string }{
		{"usr/local/share/doc/kvorum/copyright", string(notices)},
		{"etc/hosts", "127.0.0.1 localhost\n::1 localhost\n"}, // for runtimes that do not write it
		{"etc/ssl/certs/ca-certificates.crt", roots.String()},
	} {
		if err := t.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: file.name, Mode: 0o644, Size: int64(len(file.text)), ModTime: date}); err != nil {
			return nil, err
		}
		if _, err := io.WriteString(t, file.text); err != nil {
			return nil, err
		}
	}
	err = t.Close()
	return content.Bytes(), err
}
