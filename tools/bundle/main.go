// Bundle builds the web console: it joins the modules and style sheets of a
// source folder into one script and one style sheet.
//
//	go run -C tools ./bundle ../console/src ../internal/server/api/console/dist
package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/evanw/esbuild/pkg/api"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: bundle SOURCE TARGET")
		os.Exit(2)
	}
	files, err := build(os.Args[1])
	if err == nil {
		err = write(os.Args[2], files)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bundle:", err)
		os.Exit(1)
	}
}

// licences are the texts that have to accompany the built files.
var licences = []string{"vendor/LICENSES.txt", "fonts/OFL.txt"}

// build returns the built files by name. The names of scripts, styles and fonts
// contain a hash, with which index.html refers to them.
func build(source string) (map[string][]byte, error) {
	source, err := filepath.Abs(source)
	if err != nil {
		return nil, err
	}
	result := bundle(source)
	if problems := append(result.Errors, result.Warnings...); len(problems) > 0 {
		return nil, errors.New(strings.Join(api.FormatMessages(problems, api.FormatMessagesOptions{}), ""))
	}

	page, err := os.ReadFile(filepath.Join(source, "index.html"))
	if err != nil {
		return nil, err
	}
	files := map[string][]byte{}
	for _, file := range result.OutputFiles {
		name := filepath.Base(file.Path)
		files[name] = file.Contents
		page = bytes.ReplaceAll(page, []byte(`"`+hash.ReplaceAllString(name, "")+`"`), []byte(`"`+name+`"`))
	}
	files["index.html"] = page

	for _, licence := range licences {
		text, err := os.ReadFile(filepath.Join(source, licence))
		if err != nil {
			return nil, err
		}
		files["licences.txt"] = append(files["licences.txt"], text...)
	}
	return files, nil
}

// bundle joins the modules and style sheets in the folder source.
func bundle(source string) api.BuildResult {
	return api.Build(api.BuildOptions{
		AbsWorkingDir:     source,
		EntryPoints:       []string{"main.jsx", "main.css"},
		Outdir:            "/",
		EntryNames:        "[name]-[hash]",
		AssetNames:        "[name]-[hash]",
		Bundle:            true,
		MinifyWhitespace:  true,
		MinifyIdentifiers: true,
		MinifySyntax:      true,
		Charset:           api.CharsetUTF8,
		Format:            api.FormatIIFE,
		Target:            api.ESNext,
		JSXFactory:        "h",
		JSXFragment:       "Fragment",
		Inject:            []string{"jsx.js"},
		Loader:            map[string]api.Loader{".woff2": api.LoaderFile},
		LegalComments:     api.LegalCommentsNone,
		TsconfigRaw:       "{}",
		Metafile:          true,
		LogLevel:          api.LogLevelSilent,
	})
}

var hash = regexp.MustCompile(`-[A-Z0-9]{8}`)

// write replaces the content of the folder target.
func write(target string, files map[string][]byte) error {
	if err := os.RemoveAll(target); err != nil {
		return err
	}
	if err := os.MkdirAll(target, 0o755); err != nil {
		return err
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(target, name), content, 0o644); err != nil {
			return err
		}
	}
	return nil
}
