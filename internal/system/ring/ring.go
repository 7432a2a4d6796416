// Package ring provides a FIFO queue in a ring buffer that grows and shrinks.
package ring

// CapMin is the smallest buffer that a Queue allocates, in elements.
const CapMin = 64

// Queue is a FIFO queue. The zero value is empty. It is not safe for concurrent use.
type Queue[T any] struct {
	buffer []T // its length is zero or a power of two
	first  int // index of the oldest element in buffer
	length int
}

// Len returns the number of elements.
func (q *Queue[T]) Len() int { return q.length }

// Cap returns how many elements fit without an allocation.
func (q *Queue[T]) Cap() int { return len(q.buffer) }

// At returns element i, where 0 is the oldest. The pointer is valid until the queue changes.
func (q *Queue[T]) At(i int) *T { return &q.buffer[(q.first+i)&(len(q.buffer)-1)] }

// Push appends an element.
func (q *Queue[T]) Push(x T) {
	if q.length == len(q.buffer) {
		q.resize(max(CapMin, 2*len(q.buffer)))
	}
	*q.At(q.length) = x
	q.length++
}

// Pop removes and returns the oldest element. The queue must not be empty.
func (q *Queue[T]) Pop() (oldest T) {
	oldest, q.buffer[q.first] = q.buffer[q.first], oldest // clears the slot for the garbage collector
	q.first = (q.first + 1) & (len(q.buffer) - 1)
	q.length--
	return oldest
}

// AppendTo appends all elements to dst, oldest first.
func (q *Queue[T]) AppendTo(dst []T) []T {
	end := min(q.first+q.length, len(q.buffer))
	wrapped := q.first + q.length - end
	return append(append(dst, q.buffer[q.first:end]...), q.buffer[:wrapped]...)
}

// Shrink halves the buffer if at most a quarter of it is in use.
func (q *Queue[T]) Shrink() {
	if len(q.buffer) > CapMin && q.length <= len(q.buffer)/4 {
		q.resize(len(q.buffer) / 2)
	}
}

func (q *Queue[T]) resize(capacity int) {
	q.buffer = q.AppendTo(make([]T, 0, capacity))[:capacity]
	q.first = 0
}
