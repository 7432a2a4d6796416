package folders

import (
	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/internal/folder"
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

// check rejects flags that do not fit the format. given is the value of --format.
func (e exportForm) check(target, given string, format folder.Format) error {
	_, looksLikeDocument := folder.InputFormatOf(target)
	switch {
	case format == folder.Directory && given == "" && looksLikeDocument && !isDirectory(target):
		return exit.BadArgsf("export writes .yaml, .json and .env files; to create the directory %s, add --format dir", target)
	case e.nested && format != folder.YAML && format != folder.JSON:
		return exit.BadArgsf("--nested requires the format yaml or json")
	case e.envPrefix != "" && format != folder.Env:
		return exit.BadArgsf("--env-prefix requires the format env")
	}
	return nil
}
