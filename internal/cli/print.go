package cli

import (
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
)

// Format returns the value of --write-out, if it is valid.
func (g *Globals) Format() (string, error) {
	switch g.WriteOut {
	case printer.FormatSimple, printer.FormatFields, printer.FormatJSON, printer.FormatProtobuf, printer.FormatTable:
		return g.WriteOut, nil
	}
	return "", &exit.Failure{
		Code: exit.BadFeature,
		Err:  fmt.Errorf("unsupported output format"),
		Hint: fmt.Sprintf("--write-out must be simple, fields, json, protobuf or table, not %q.", g.WriteOut),
	}
}

// NoTable returns an error if the format is table, for commands without one:
// they must fail before they send a request.
func (g *Globals) NoTable() error {
	if g.WriteOut == printer.FormatTable {
		return printer.Unsupported(printer.FormatTable)
	}
	return nil
}

// Print writes the result of a command in the format of --write-out.
func (a *App) Print(cmd *cobra.Command, out printer.Output) error {
	format, err := a.Format()
	if err != nil {
		return err
	}
	if WantsJSON(cmd) { // a command that does not connect has not read the variables
		format = printer.FormatJSON
	}
	p := printer.New(cmd.OutOrStdout())
	p.Hex, p.ValueOnly = a.Hex, out.ValueOnly
	switch {
	case format == printer.FormatSimple && out.Simple != nil:
		out.Simple(p)
	case format == printer.FormatFields && out.Fields != nil:
		out.Fields(p)
	case format == printer.FormatJSON && (out.JSON != nil || out.Message != nil):
		err = p.JSON(out)
	case format == printer.FormatProtobuf && out.Message != nil:
		var b []byte
		if b, err = proto.Marshal(out.Message); err == nil {
			_, err = p.Write(b)
		}
	case format == printer.FormatTable && out.Table != nil:
		p.Table(out.Table())
	default:
		return printer.Unsupported(format)
	}
	if flushErr := p.Flush(); err == nil {
		err = flushErr
	}
	if err != nil {
		return &exit.Failure{Code: exit.IO, Err: fmt.Errorf("writing the output: %w", err)}
	}
	return nil
}
