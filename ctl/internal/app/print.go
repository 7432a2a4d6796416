package app

import (
	"bufio"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/printer"
)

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

func (a *App) Print(cmd *cobra.Command, ans printer.Output) error {
	return a.PrintTo(cmd.OutOrStdout(), ans, false)
}

func (a *App) PrintTo(w io.Writer, ans printer.Output, valueOnly bool) error {
	format, err := a.Format()
	if err != nil {
		return err
	}
	p := &printer.Printer{Writer: bufio.NewWriter(w), Hex: a.Hex, ValueOnly: valueOnly}
	switch {
	case format == printer.FormatSimple && ans.Simple != nil:
		ans.Simple(p)
	case format == printer.FormatFields && ans.Fields != nil:
		ans.Fields(p)
	case format == printer.FormatJSON && (ans.JSON != nil || ans.Message != nil):
		err = p.JSON(ans)
	case format == printer.FormatProtobuf && ans.Message != nil:
		var b []byte
		if b, err = proto.Marshal(ans.Message); err == nil {
			_, err = p.Write(b)
		}
	case format == printer.FormatTable && ans.Table != nil:
		err = p.Table(ans.Table())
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
