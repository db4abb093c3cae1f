package watch

import (
	"bytes"
	"slices"

	"holdfast.dev/holdfast/internal/store/storage"
)

// spanTree stores watchers by span and finds the watchers whose span contains a key. A lookup takes
// time proportional to the number of matches and the logarithm of the number of spans. The tree is
// a treap ordered by span. Each node stores the highest end in its subtree, and watchers of the
// same span share a node. Priorities are derived from a counter, so the same sequence of calls
// builds the same tree.
type spanTree struct {
	root    *spanNode
	counter uint64
}

type spanNode struct {
	span        storage.Span
	max         []byte // highest end in this subtree; nil if unbounded
	priority    uint64
	left, right *spanNode
	watchers    []*watcher
	notifiers   notifiers
}

// compareSpans orders spans by start and then by end. An unbounded end sorts last.
func compareSpans(a, b storage.Span) int {
	if c := bytes.Compare(a.Start, b.Start); c != 0 {
		return c
	}
	return compareEnds(a.End, b.End)
}

func compareEnds(a, b []byte) int {
	switch {
	case a == nil && b == nil:
		return 0
	case a == nil:
		return 1
	case b == nil:
		return -1
	}
	return bytes.Compare(a, b)
}

// mix is the output function of splitmix64, which maps a counter to well-distributed priorities.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func (n *spanNode) update() {
	n.max = n.span.End
	for _, child := range [...]*spanNode{n.left, n.right} {
		if child != nil && compareEnds(child.max, n.max) > 0 {
			n.max = child.max
		}
	}
}

func rotateRight(n *spanNode) *spanNode {
	l := n.left
	n.left, l.right = l.right, n
	n.update()
	l.update()
	return l
}

func rotateLeft(n *spanNode) *spanNode {
	r := n.right
	n.right, r.left = r.left, n
	n.update()
	r.update()
	return r
}

func (t *spanTree) add(w *watcher) {
	t.root = t.insert(t.root, w.span, func(n *spanNode) { n.watchers = addWatcher(n.watchers, w) })
}

func (t *spanTree) subscribe(w *notifier) {
	t.root = t.insert(t.root, w.span, func(n *spanNode) { n.notifiers.add(w) })
}

// insert calls put on the node for span, creating the node if necessary.
func (t *spanTree) insert(n *spanNode, span storage.Span, put func(*spanNode)) *spanNode {
	if n == nil {
		t.counter++
		n = &spanNode{span: span, max: span.End, priority: mix(t.counter)}
		put(n)
		return n
	}
	switch c := compareSpans(span, n.span); {
	case c == 0:
		put(n)
		return n
	case c < 0:
		n.left = t.insert(n.left, span, put)
		if n.left.priority > n.priority {
			return rotateRight(n)
		}
	default:
		n.right = t.insert(n.right, span, put)
		if n.right.priority > n.priority {
			return rotateLeft(n)
		}
	}
	n.update()
	return n
}

func (t *spanTree) remove(w *watcher) {
	t.root = t.delete(t.root, w.span, func(n *spanNode) { n.watchers = removeWatcher(n.watchers, w) })
}

func (t *spanTree) unsubscribe(w *notifier) {
	t.root = t.delete(t.root, w.span, func(n *spanNode) { n.notifiers.remove(w) })
}

// delete calls take on the node for span and removes the node if the node becomes empty.
func (t *spanTree) delete(n *spanNode, span storage.Span, take func(*spanNode)) *spanNode {
	if n == nil {
		return nil
	}
	switch c := compareSpans(span, n.span); {
	case c < 0:
		n.left = t.delete(n.left, span, take)
	case c > 0:
		n.right = t.delete(n.right, span, take)
	default:
		take(n)
		if len(n.watchers) == 0 && n.notifiers.head == nil {
			return merge(n.left, n.right)
		}
		return n
	}
	n.update()
	return n
}

// merge joins two subtrees. All spans in a must sort before the spans in b.
func merge(a, b *spanNode) *spanNode {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	case a.priority > b.priority:
		a.right = merge(a.right, b)
		a.update()
		return a
	}
	b.left = merge(a, b.left)
	b.update()
	return b
}

// stab calls visit for every node whose span contains key (a stabbing query).
func (t *spanTree) stab(key []byte, visit func(*spanNode)) { t.root.stab(key, visit) }

func (n *spanNode) stab(key []byte, visit func(*spanNode)) {
	for n != nil && (n.max == nil || bytes.Compare(key, n.max) < 0) {
		n.left.stab(key, visit)
		if bytes.Compare(key, n.span.Start) < 0 {
			return
		}
		if n.span.Contains(key) {
			visit(n)
		}
		n = n.right
	}
}

// addWatcher appends w to the watchers of its span.
func addWatcher(ws []*watcher, w *watcher) []*watcher {
	w.slot = len(ws)
	return append(ws, w)
}

// removeWatcher undoes addWatcher in constant time. The last watcher takes the place of w.
func removeWatcher(ws []*watcher, w *watcher) []*watcher {
	last := len(ws) - 1
	if w.slot > last || ws[w.slot] != w {
		return ws
	}
	ws[w.slot], ws[last].slot = ws[last], w.slot
	return slices.Delete(ws, last, last+1)
}
