package folders

import (
	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
)

// exportForm contains the flags that shape an exported document.
type exportForm struct {
	nested    bool
	envPrefix string
}

func (e *exportForm) register(fs *pflag.FlagSet) {
	fs.BoolVar(&e.nested, "nested", false, "write folders as nested mappings and lists, without a revision (YAML, JSON)")
	fs.StringVar(&e.envPrefix, "env-prefix", "", "begin the name of every variable with this prefix (.env)")
}

// check rejects flags that do not fit the format.
func (e exportForm) check(format fileformat.Format) error {
	switch {
	case e.nested && !folder.Nestable.Has(format):
		return exit.BadArgsf("--nested requires the format %s", folder.Nestable)
	case e.envPrefix != "" && format != fileformat.Env:
		return exit.BadArgsf("--env-prefix requires the format env")
	}
	return nil
}
