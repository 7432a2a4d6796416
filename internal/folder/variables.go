package folder

import (
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"unicode/utf8"
)

var (
	// evaluatedVariables are those whose value a shell evaluates, which can run commands.
	evaluatedVariables = strings.Fields(`BASH_ENV BASHPID HISTCMD LINENO MAILCHECK MAILPATH OPTIND PROMPT_COMMAND
		PS0 PS1 PS2 PS4 RANDOM SECONDS SRANDOM`)

	// systemVariables are those that decide which programs and libraries are loaded.
	systemVariables = strings.Fields(`CDPATH DYLD_INSERT_LIBRARIES DYLD_LIBRARY_PATH IFS LD_AUDIT LD_LIBRARY_PATH
		LD_PRELOAD PATH`)
)

// checkVariable rejects a variable that would not be plain data for a shell. A key with exactly the name of a system
// variable is assumed to be meant as one.
func checkVariable(key, name string) error {
	if slices.Contains(evaluatedVariables, name) || name != key && slices.Contains(systemVariables, name) {
		return fmt.Errorf("the key %q would become the variable %s, which has a special meaning to shells: "+
			"add a prefix to the names, as in --env-prefix APP_", key, name)
	}
	return nil
}

// checkVariables returns an error for the first key that cannot be a variable whose name begins with prefix.
func (l *List) checkVariables(prefix string) error {
	if prefix != "" && !variableName.MatchString(prefix) {
		return fmt.Errorf("%q is not a valid prefix for variables: use letters, digits and _", prefix)
	}
	// A map of all names would double the memory, so only those with a repeated hash are kept.
	seed, hashes := maphash.MakeSeed(), make([]uint64, len(l.keys))
	for i := range l.keys {
		hashes[i] = maphash.String(seed, prefix+variableOf(l.name(i)))
	}
	slices.Sort(hashes)
	repeated, keys := map[uint64]bool{}, map[string]string{}
	for i := 1; i < len(hashes); i++ {
		if hashes[i] == hashes[i-1] {
			repeated[hashes[i]] = true
		}
	}
	const remedy = "use YAML, JSON or a directory"
	for i := range l.keys {
		key, value := l.name(i), l.value(i)
		name := prefix + variableOf(key)
		if err := checkVariable(key, name); err != nil {
			return err
		}
		switch other, taken := keys[name]; {
		case taken:
			return fmt.Errorf("the keys %q and %q would both be the variable %s: %s", other, key, name, remedy)
		case !utf8.ValidString(value) || strings.ContainsAny(value, "\x00\r"):
			return fmt.Errorf("the value of %q is not text that a variable can hold: %s", key, remedy)
		case l.leases[i].Lease != 0:
			return fmt.Errorf("the key %q has a lease, which a variable cannot have: %s, or omit such keys",
				key, remedy)
		case repeated[maphash.String(seed, name)]:
			keys[name] = key
		}
	}
	return nil
}
