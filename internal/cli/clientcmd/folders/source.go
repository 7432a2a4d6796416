package folders

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/system/fileio"
	"github.com/kvorum/kvorum/internal/system/shell"
)

var sourceFormats = fileformat.Documents.WithDirectory()

// sourceFlags control how apply reads its file or directory.
type sourceFlags struct {
	format      string
	stripPrefix string
	dotfiles    bool
	hider       hider
	options     folder.Options
	heap        heap
}

func (f *sourceFlags) register(cmd *cobra.Command) {
	fs := cmd.Flags()
	fs.StringVar(&f.format, "format", "", sourceFormats.String()+" (default: by the file name)")
	fs.StringVar(&f.options.Encoding, "encoding", "", "character encoding, such as gbk (default: UTF-8 or UTF-16)")
	fs.IntVar(&f.options.Document, "document", 0, "document of a YAML or .properties file to read, counted from 1")
	fs.BoolVar(&f.options.Nested, "nested", false, "read the structure literally, even if it resembles an export or dump")
	fs.BoolVar(&f.options.SkipEmpty, "skip-empty", false, "ignore empty mappings, instead of creating empty keys")
	fs.StringVar(&f.stripPrefix, "strip-prefix", "", "remove this prefix from every name in the file")
	fs.BoolVar(&f.dotfiles, "dotfiles", false, "in a directory, also read files such as .env, except those of Git and kvorum")
	cli.CompleteValues(cmd, "format", sourceFormats.Names()...)
}

// sourceFormat returns the format of a file or directory that is read.
func sourceFormat(a *cli.App, source, given string) (fileformat.Format, error) {
	switch format, known := fileformat.OfInput(source); {
	case given == "" && known && !isDirectory(source):
		return format, nil
	case given == "" || given == string(fileformat.Directory):
		return formatFor(a, source, given)
	case !sourceFormats.Has(fileformat.Format(given)):
		return "", exit.BadArgsf("unknown format %q: must be %s", given, sourceFormats)
	}
	return fileformat.Format(given), nil
}

// readSource reads the document or directory that is applied to the folder with a prefix, and prints its warnings.
func readSource(
	a *cli.App, cmd *cobra.Command, source, prefix string, flags *sourceFlags,
) (d folder.Document, err error) {
	if _, err := os.Stat(source); source != "-" && err != nil {
		return d, &exit.Failure{Code: exit.InvalidInput, Err: err}
	}
	format, err := sourceFormat(a, source, flags.format)
	if err != nil {
		return d, err
	}
	switch {
	case format != fileformat.Directory:
		d, err = readDocument(cmd, source, format, flags)
	case !isDirectory(source):
		err = fmt.Errorf("unknown file extension: add --format %s", fileformat.Documents)
	case flags.options != folder.Options{}:
		return d, exit.BadArgsf(
			"--encoding, --document, --nested and --skip-empty are for documents, and %s is a directory", source)
	default:
		d, err = folder.ParseDirectory(source, flags.dotfiles)
	}
	if exit.IsFailure(err) { // an interrupt
		return d, err
	}
	if format != fileformat.Directory {
		err = flags.hider.syntaxError(err)
	}
	place := ""
	if source != "-" {
		place = source + ": "
	}
	for _, warning := range d.Warnings {
		warnf(cmd, "%s%s.", place, warning)
	}
	var strip *string
	if cmd.Flags().Changed("strip-prefix") {
		strip = &flags.stripPrefix
	}
	if err == nil {
		err = d.Place(prefix, strip)
	}
	if outside := (*folder.OutsideError)(nil); errors.As(err, &outside) {
		err = fmt.Errorf("%w: add --strip-prefix %s to write them there", err, shell.Word(outside.Common))
	}
	if err != nil {
		return d, &exit.Failure{Code: exit.InvalidInput, Err: fmt.Errorf("%s%w", place, err)}
	}
	return d, nil
}

func readDocument(
	cmd *cobra.Command, source string, format fileformat.Format, flags *sourceFlags,
) (folder.Document, error) {
	text, err := tty.UntilInterrupted(cmd, func() ([]byte, error) {
		if source == "-" {
			return readAll(cmd.InOrStdin())
		}
		file, err := os.Open(source)
		if err != nil {
			return nil, err
		}
		defer file.Close()
		return readAll(file)
	})
	if err != nil {
		return folder.Document{}, err
	}
	if len(text) > largeInput {
		flags.heap.compact()
	}
	if source == "-" && flags.format == "" {
		if format == fileformat.JSON { // -w json selects it, but may be meant only for the output
			if d, err := folder.Parse(text, format, flags.options); err == nil {
				return d, nil
			}
		}
		format = folder.GuessFormat(text)
	}
	return folder.Parse(text, format, flags.options)
}

// streamBytesMax limits a document whose size is not known in advance, because it has to be held in memory until its end.
const streamBytesMax = 64 << 20

// readAll reads a document, unless it exceeds its limit.
func readAll(r io.Reader) ([]byte, error) {
	limit, remedy := int64(streamBytesMax), " for a pipe; save it as a file"
	if _, isRegular := fileio.RegularSize(r); isRegular {
		limit, remedy = folder.InputBytesMax, "; apply it in parts"
	}
	text, err := fileio.ReadAll(r, limit)
	if errors.Is(err, fileio.ErrTooLarge) {
		err = fmt.Errorf("%w%s", err, remedy)
	}
	return text, err
}

// isStream reports whether a source can be read only once.
func isStream(source string) bool {
	info, err := os.Stat(source)
	return source == "-" || (err == nil && !info.IsDir() && !info.Mode().IsRegular())
}

func showWarnings(cmd *cobra.Command, warnings []string) {
	for _, warning := range warnings {
		warnf(cmd, "%s.", warning)
	}
}

// warnf prints a warning on standard error.
func warnf(cmd *cobra.Command, format string, args ...any) {
	fmt.Fprintf(cmd.ErrOrStderr(), "Warning: %s\n", folder.PrintableLine(fmt.Sprintf(format, args...)))
}
