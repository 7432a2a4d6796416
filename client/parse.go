package client

import (
	"encoding"
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"
)

var errUnsupportedType = errors.New("is not supported")

// store parses the value of a key.
func (k *storedKey) store(v reflect.Value) error {
	parsed := reflect.New(v.Type()).Elem()
	switch err := parse(k.value, parsed); {
	case errors.Is(err, errors.ErrUnsupported):
		return fmt.Errorf("%q: the type %v %w", k.path, v.Type(), errUnsupportedType)
	case err != nil && k.value == "":
		return k.storeNull(v.Type(), "the default")
	case err != nil:
		return fmt.Errorf("the value of %q is not a valid %v", k.path, v.Type())
	}
	v.Set(parsed)
	k.used = true
	isNumber := v.CanInt() || v.CanUint() || v.CanFloat()
	if isNumber && v.Type() != fileMode && maybeOctal.MatchString(k.value) {
		k.doubt = "has a leading zero, and is read as a decimal number: write 0o before an octal one"
	}
	return nil
}

// storeNull handles an empty value that is not valid for a type. It stands for null, unless it replaces another value.
func (k *storedKey) storeNull(t reflect.Type, meaning string) error {
	if k.hadValue {
		return fmt.Errorf("the value of %q is not a valid %v: it has become empty; to use the default, delete the key", k.path, t)
	}
	k.used, k.doubt = true, "is empty, which is read as "+meaning
	return nil
}

// isInvalid reports whether an error of parse concerns the text, and not the type.
func isInvalid(err error) bool { return err != nil && !errors.Is(err, errors.ErrUnsupported) }

var (
	fileMode = reflect.TypeFor[fs.FileMode]()

	// maybeOctal matches the numbers that are decimal in YAML 1.2 and properties, but have another value in YAML 1.1.
	maybeOctal = regexp.MustCompile(`^\s*[-+]?0+[1-7][0-7]+\s*$`)

	// grouped matches the decimal numbers of TOML and YAML 1.1 that have underscores between their digits.
	grouped = regexp.MustCompile(`^[-+]?\d+(_\d+)*(\.\d+(_\d+)*)?([eE][-+]?\d+)?$`)

	// yamlWords are the spellings of YAML 1.1 that package strconv lacks, in lower case.
	yamlWords = map[string]string{
		"y": "true", "yes": "true", "on": "true", "n": "false", "no": "false", "off": "false",
		".inf": "inf", "+.inf": "inf", "-.inf": "-inf", ".nan": "nan",
	}
)

// parse stores one value in a zero v. Numbers, booleans and durations may be surrounded by white space, such as a file's
// last newline.
func parse(text string, v reflect.Value) error {
	trimmed := strings.TrimSpace(text)
	if word, ok := yamlWords[strings.ToLower(trimmed)]; ok {
		trimmed = word
	}
	switch custom, isCustom := v.Addr().Interface().(encoding.TextUnmarshaler); {
	case isCustom:
		return custom.UnmarshalText([]byte(text))
	case v.Kind() == reflect.String:
		v.SetString(text)
		return nil
	case v.Kind() == reflect.Slice:
		v.SetBytes([]byte(text))
		return nil
	case v.Kind() == reflect.Bool:
		b, err := strconv.ParseBool(trimmed)
		v.SetBool(b)
		return err
	case v.Type() == reflect.TypeFor[time.Duration]():
		d, err := time.ParseDuration(trimmed)
		v.SetInt(int64(d))
		return err
	case v.CanInt():
		n, err := strconv.ParseInt(trimmed, baseOf(trimmed, v.Type()), v.Type().Bits())
		v.SetInt(n)
		return err
	case v.CanUint():
		n, err := strconv.ParseUint(strings.TrimPrefix(trimmed, "+"), baseOf(trimmed, v.Type()), v.Type().Bits())
		v.SetUint(n)
		return err
	case v.CanFloat():
		if grouped.MatchString(trimmed) {
			trimmed = strings.ReplaceAll(trimmed, "_", "")
		}
		f, err := strconv.ParseFloat(trimmed, v.Type().Bits())
		v.SetFloat(f)
		return err
	}
	return errors.ErrUnsupported
}

// baseOf returns the base of an integer for package strconv, where 0 accepts prefixes and underscores. A leading zero alone
// means octal only in a file mode.
func baseOf(text string, t reflect.Type) int {
	if t == fileMode || strings.ContainsAny(text, "_xXoObB") {
		return 0
	}
	return 10
}
