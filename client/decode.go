package client

import (
	"encoding"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// node is a key, or the keys below a name, or both.
type node struct {
	path     string // the full key, for errors
	value    string
	children map[string]*node
}

// depthMax limits the levels of a tree. The rest of a longer name stays in one piece.
const depthMax = 100

// decode returns defaults with the keys of a folder stored in it. It changes nothing that defaults refers to. Its errors
// name keys but never values, because they appear in reports and logs.
func decode[T any](defaults T, prefix string, keys map[string][]byte) (T, error) {
	root := &node{path: strings.TrimSuffix(prefix, "/"), children: map[string]*node{}}
	for name, value := range keys {
		if name == "" || strings.HasSuffix(name, "/") {
			continue // marks a directory of the v2 API
		}
		n := root
		for _, part := range strings.SplitN(name, "/", depthMax) {
			if n.children[part] == nil {
				n.children[part] = &node{path: n.path + "/" + part, children: map[string]*node{}}
			}
			n = n.children[part]
		}
		n.value = string(value)
	}
	err := root.store(reflect.ValueOf(&defaults).Elem())
	return defaults, err
}

func (n *node) store(v reflect.Value) error {
	_, isText := v.Addr().Interface().(encoding.TextUnmarshaler)
	isBytes := v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8
	isContainer := v.Kind() == reflect.Struct || v.Kind() == reflect.Map || v.Kind() == reflect.Slice
	switch {
	case v.Kind() == reflect.Pointer:
		fresh := reflect.New(v.Type().Elem())
		if !v.IsNil() {
			fresh.Elem().Set(v.Elem())
		}
		v.Set(fresh)
		return n.store(fresh.Elem())
	case isText || isBytes || !isContainer:
		if len(n.children) > 0 {
			return fmt.Errorf("%q must be a key, not a folder", n.path)
		}
		if err := parse(n.value, v); errors.Is(err, errors.ErrUnsupported) {
			return fmt.Errorf("%q: the type %v is not supported", n.path, v.Type())
		} else if err != nil {
			return fmt.Errorf("the value of %q is not a valid %v", n.path, v.Type())
		}
		return nil
	case n.value != "":
		return fmt.Errorf("%q must be a folder, not a key", n.path)
	case v.Kind() == reflect.Struct:
		return n.storeFields(v)
	case v.Kind() == reflect.Map:
		return n.storeMap(v)
	}
	return n.storeList(v)
}

var separators = strings.NewReplacer("_", "", "-", "")

func (n *node) storeFields(v reflect.Value) error {
	for field, value := range v.Fields() {
		from, err := n.find(field)
		if from != nil {
			err = from.store(value)
		} else if isInline(field) {
			err = n.storeFields(value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func isInline(field reflect.StructField) bool {
	return field.Anonymous && field.Type.Kind() == reflect.Struct && field.Tag.Get("kvorum") == ""
}

// find returns the child for a field, or nil.
func (n *node) find(field reflect.StructField) (found *node, _ error) {
	switch tag := field.Tag.Get("kvorum"); {
	case !field.IsExported() || isInline(field) || tag == "-":
		return nil, nil
	case tag != "":
		return n.children[tag], nil
	}
	for _, name := range n.names() {
		if !strings.EqualFold(separators.Replace(name), separators.Replace(field.Name)) {
			continue
		}
		if found != nil {
			return nil, fmt.Errorf("both %q and %q match the field %s", found.path, n.children[name].path, field.Name)
		}
		found = n.children[name]
	}
	return found, nil
}

func (n *node) names() []string { return slices.Sorted(maps.Keys(n.children)) }

func (n *node) storeMap(v reflect.Value) error {
	v.Set(reflect.MakeMap(v.Type()))
	for _, name := range n.names() {
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		if parse(name, key) != nil {
			return fmt.Errorf("the last part of %q is not a valid %v", n.children[name].path, key.Type())
		}
		if err := n.children[name].store(value); err != nil {
			return err
		}
		v.SetMapIndex(key, value)
	}
	return nil
}

func (n *node) storeList(v reflect.Value) error {
	v.Set(reflect.MakeSlice(v.Type(), len(n.children), len(n.children)))
	for i := range v.Len() {
		element := n.children[strconv.Itoa(i)]
		if element == nil {
			return fmt.Errorf("the list %q lacks the element %d", n.path, i)
		}
		if err := element.store(v.Index(i)); err != nil {
			return err
		}
	}
	return nil
}

// parse stores one value. Numbers, booleans and durations may be surrounded by white space, such as a file's last newline.
func parse(text string, v reflect.Value) error {
	v.SetZero()
	trimmed := strings.TrimSpace(text)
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
		n, err := strconv.ParseInt(trimmed, 10, v.Type().Bits())
		v.SetInt(n)
		return err
	case v.CanUint():
		n, err := strconv.ParseUint(trimmed, 10, v.Type().Bits())
		v.SetUint(n)
		return err
	case v.CanFloat():
		f, err := strconv.ParseFloat(trimmed, v.Type().Bits())
		v.SetFloat(f)
		return err
	}
	return errors.ErrUnsupported
}
