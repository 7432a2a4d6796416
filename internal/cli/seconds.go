package cli

import (
	"errors"
	"strconv"
	"time"

	"github.com/spf13/pflag"
)

// SecondsVar defines a flag for a number of seconds, which also accepts a duration such as 2m.
func SecondsVar(fs *pflag.FlagSet, p *int64, name string, value int64, usage string) {
	*p = value
	fs.Var((*seconds)(p), name, usage)
}

type seconds int64

func (*seconds) Type() string     { return "int64" }
func (s *seconds) String() string { return strconv.FormatInt(int64(*s), 10) }

func (s *seconds) Set(text string) error {
	if n, err := strconv.ParseInt(text, 0, 64); err == nil {
		*s = seconds(n)
		return nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d%time.Second != 0 {
		return errors.New("must be a whole number of seconds, such as 90, 90s or 2m")
	}
	*s = seconds(d / time.Second)
	return nil
}
