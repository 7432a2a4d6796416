// Release builds what operators install: archives, packages for Debian and for systems with RPM, images for
// containers, and the Helm chart. It also builds the clients for Python, Node and Java. Two builds of the same commit are equal
// if the versions of Go and the JDK are the same.
//
//	go run -C tools ./release -out ../dist
package main

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/kvorum/kvorum/tools/internal/clientpkg"
)

func main() {
	out := flag.String("out", "../dist", "folder for the packages; its content is replaced")
	version := flag.String("version", "", "such as v1.2.3; by default the version in the source")
	platforms := flag.String("platforms", "linux/amd64,linux/arm64,darwin/amd64,darwin/arm64", "what to build for")
	image := flag.String("image", "", "the repository of the image that the chart uses by default, such as registry.example.com/kvorum")
	publish := flag.Bool("publish", false, "fail unless the source is ready to be published as -version")
	flag.Parse()
	var err error
	if *publish {
		err = checkPublishable("..", *version, *image)
	}
	if err == nil {
		err = release("..", *out, *version, *image, strings.Split(*platforms, ","), *publish)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

func release(source, out, version, image string, platforms []string, publish bool) error {
	r, err := readRevision(source, version)
	if err != nil {
		return err
	}
	if err := os.RemoveAll(out); err != nil {
		return err
	}
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	work, err := os.MkdirTemp("", "kvorum-release-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)

	if err := clientpkg.Write(source, out, r.version); errors.Is(err, clientpkg.ErrNoJDK) && !publish {
		fmt.Fprintln(os.Stderr, "release: omitting the", err)
	} else if err != nil {
		return err
	}

	b := builder{source: source, revision: r, share: filepath.Join(work, "share")}
	if err := b.writeShare(filepath.Join(work, "host")); err != nil {
		return err
	}
	images := map[string]string{} // the tree of each architecture
	for _, platform := range platforms {
		system, arch, _ := strings.Cut(platform, "/")
		name := fmt.Sprintf("kvorum-%s-%s-%s", r.version, system, arch)
		fmt.Println(name)
		tree, file := filepath.Join(work, name), filepath.Join(out, name)
		if err := b.writeTree(tree, system, arch); err != nil {
			return err
		}
		err := errors.Join(writeArchive(file+".tar.gz", tree, r.time), writeBill(file+".cdx.json", tree, r.version))
		if system == "linux" {
			images[arch] = tree
			err = errors.Join(err, writePackages(out, tree, source, arch, r), writeImage(file+".image.tar", tree, arch, r),
				b.writeEtcdArchive(out, tree, arch))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	if len(images) > 0 {
		if err := writeImageIndex(filepath.Join(out, "kvorum-"+r.version+".images.tar"), work, images, r); err != nil {
			return fmt.Errorf("image for all architectures: %w", err)
		}
	}
	if err := writeChart(out, source, work, image, r); err != nil {
		return fmt.Errorf("chart: %w", err)
	}
	return writeChecksums(out)
}

// writeChecksums writes a file that "sha256sum --check" reads.
func writeChecksums(dir string) error {
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var sums strings.Builder
	for _, file := range files {
		content, err := os.ReadFile(filepath.Join(dir, file.Name()))
		if err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(content), file.Name())
	}
	return os.WriteFile(filepath.Join(dir, "SHA256SUMS"), []byte(sums.String()), 0o644)
}
