package folder

import "bytes"

// The limits of what is read from files. All of it is held in memory.
const (
	InputBytesMax = 1 << 30  // a document, or all files of a directory
	fileBytesMax  = 64 << 20 // one file of a directory, which is far more than a request holds
)

// Nesting repeats a name in every key below it, and a YAML alias repeats a whole subtree, so a small document can
// expand to gigabytes. These limits are checked on the parsed tree, before any key is built.
const (
	depthMax       = 1000
	expandedBytes  = 8 << 20 // allowed for any document
	expandedFactor = 16      // allowed in addition, per byte of the document
	nodeBytes      = 64      // counted for each key, mapping and list, besides its name and value
)

// A budget is the number of bytes to which a document may still expand.
type budget struct{ left, total int64 }

func newBudget(text []byte) *budget {
	total := expandedBytes + expandedFactor*int64(len(text))
	return &budget{total, total}
}

func (b *budget) spend(n *node, size int) error {
	if b.left -= int64(size); b.left < 0 {
		return n.errorf("the document expands to more than %d MiB of keys and values (the limit is %d MiB plus %d "+
			"times its size): use less nesting or fewer aliases", b.total>>20, expandedBytes>>20, expandedFactor)
	}
	return nil
}

// measure checks a tree whose full name has nameBytes against the limits. It visits a shared subtree once per use.
func (b *budget) measure(n *node, nameBytes, depth int) error {
	if depth > depthMax {
		return n.tooDeep()
	}
	if err := b.spend(n, nodeBytes+nameBytes+len(n.text)); err != nil {
		return err
	}
	for _, f := range n.fields {
		if err := b.measure(f.value, nameBytes+len(f.name)+1, depth+1); err != nil {
			return err
		}
	}
	return nil
}

func (n *node) tooDeep() error {
	return n.errorf("the document is nested too deeply: the limit is %d levels", depthMax)
}

// lineCounter converts offsets to line numbers, in linear total time if the offsets ascend.
type lineCounter struct {
	text           []byte
	offset, breaks int
}

func (c *lineCounter) at(offset int) int {
	if offset < c.offset {
		c.offset, c.breaks = 0, 0
	}
	c.breaks += bytes.Count(c.text[c.offset:offset], []byte("\n"))
	c.offset = offset
	return c.breaks + 1
}
