package callwire

// Method is a path with the headers of a call, other than its timeout, request ID and position.
type Method struct {
	Path    string
	Headers string // encoded by AppendField
}

// Table is the client's copy of the methods that it has defined on a stream. When it is full, a new method replaces the oldest.
// The zero value is empty.
type Table struct {
	indexes map[Method]uint32
	methods []Method
	next    uint32
}

// Index returns the entry of a method. If the method is new, Index appends its definition to the message.
func (t *Table) Index(message []byte, m Method) (_ []byte, index uint32) {
	if index, known := t.indexes[m]; known {
		return message, index
	}
	if t.indexes == nil {
		t.indexes = map[Method]uint32{}
	}
	index, t.next = t.next, (t.next+1)%MethodsMax
	if len(t.methods) < MethodsMax {
		t.methods = append(t.methods, m)
	} else {
		delete(t.indexes, t.methods[index])
		t.methods[index] = m
	}
	t.indexes[m] = index
	definition := Record{Kind: Define, Value: index, Text: []byte(m.Path), Body: []byte(m.Headers)}
	return definition.Append(message), index
}
