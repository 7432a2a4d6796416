package folder

import (
	"fmt"
	"hash/maphash"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

var (
	// evaluatedVariables are those whose value a shell evaluates, as a number, a prompt or a command.
	evaluatedVariables = strings.Fields(`BASH_ENV BASHPID ENV HISTCMD LINENO MAILCHECK MAILPATH OPTIND PROMPT_COMMAND
		PS0 PS1 PS2 PS4 RANDOM SECONDS SRANDOM`)

	// shellVariables are those that a shell maintains itself. An assignment fails, or does not last.
	shellVariables = strings.Fields(`_ BASHOPTS BASH_ALIASES BASH_ARGC BASH_ARGV BASH_CMDS BASH_COMMAND BASH_LINENO
		BASH_SOURCE BASH_SUBSHELL BASH_VERSINFO DIRSTACK EPOCHREALTIME EPOCHSECONDS EUID FUNCNAME GROUPS OLDPWD PIPESTATUS
		PPID PWD SHELLOPTS UID`)

	// systemVariables are those that decide which programs, libraries and settings are loaded.
	systemVariables = strings.Fields(`CDPATH DYLD_INSERT_LIBRARIES DYLD_LIBRARY_PATH HOME IFS LD_AUDIT LD_LIBRARY_PATH
		LD_PRELOAD PATH SHELL`)

	substitution = regexp.MustCompile("\\$[({]|`")
	expansion    = regexp.MustCompile(`\$[\w{]`)
	identifier   = regexp.MustCompile(`[A-Za-z_]\w*`)
)

const prefixRemedy = "add a prefix to the names, as in --env-prefix APP_"

// warnOfVariables warns of the variables that are not plain data for a shell, or that other programs misread. A key with
// exactly the name of a system variable is assumed to be meant as one.
func (l *List) warnOfVariables(prefix string, w *Warnings) {
	for i := range l.keys {
		key := l.name(i)
		name := prefix + variableOf(key)
		shadowsSystem := name != key && slices.Contains(systemVariables, name)
		if slices.Contains(evaluatedVariables, name) || slices.Contains(shellVariables, name) || shadowsSystem {
			w.addf("the key %q becomes the variable %s, which has a special meaning to shells: %s",
				key, name, prefixRemedy)
		}
		if _, portable := quoteVariable(l.value(i)); !portable {
			w.addf("the value of %q is quoted for shells, and Node or Python may read another one: use JSON for those", key)
		}
		if expansion.MatchString(l.value(i)) {
			w.addf("the value of %q has a $, which Next.js, Vite and other users of dotenv-expand expand despite the quotes: "+
				"use JSON for those", key)
		}
	}
}

// mayRunCommands reports whether a shell that evaluates a value could run a command. Arithmetic also evaluates the
// variables that the value names.
func (l *List) mayRunCommands(prefix, value string) bool {
	if substitution.MatchString(value) {
		return true
	}
	named := map[string]bool{}
	for _, name := range identifier.FindAllString(value, -1) {
		named[name] = true
	}
	for i := range l.keys {
		if named[prefix+variableOf(l.name(i))] {
			return true
		}
	}
	return false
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
		switch other, taken := keys[name]; {
		case taken:
			return fmt.Errorf("the keys %q and %q would both be the variable %s: %s", other, key, name, remedy)
		case !utf8.ValidString(value) || strings.Contains(value, "\x00"):
			return fmt.Errorf("the value of %q is not text that a variable can hold: %s", key, remedy)
		case strings.Contains(value, "\r"):
			return fmt.Errorf("the value of %q has a carriage return, which readers of .env files change: %s", key, remedy)
		case l.leases[i].Lease != 0:
			return fmt.Errorf("the key %q has a lease, which a variable cannot have: %s, or omit such keys",
				key, remedy)
		case slices.Contains(evaluatedVariables, name) && l.mayRunCommands(prefix, value):
			return fmt.Errorf("the key %q would become the variable %s, whose value a shell could run as a command: %s",
				key, name, prefixRemedy)
		case repeated[maphash.String(seed, name)]:
			keys[name] = key
		}
	}
	return nil
}
