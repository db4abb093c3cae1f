package catalog

// subject identifies the Op field that a verb uses.
type subject uint8

const (
	subjectNone subject = iota
	subjectPair
	subjectNode
	subjectService
	subjectCheck
	subjectSession
)

func (v Verb) subject() subject {
	switch {
	case v >= KVSet && v <= KVCheckNotExists:
		return subjectPair
	case v >= NodeSet && v <= NodeDeleteCAS:
		return subjectNode
	case v >= ServiceSet && v <= ServiceDeleteCAS:
		return subjectService
	case v >= CheckSet && v <= CheckDeleteCAS:
		return subjectCheck
	case v >= SessionCreate && v <= SessionExpire:
		return subjectSession
	}
	return subjectNone
}

// Writes reports whether v may modify the state.
func (v Verb) Writes() bool {
	switch v {
	case KVGet, KVGetOrEmpty, KVGetTree, KVCheckSession, KVCheckIndex, KVCheckNotExists, NodeGet, ServiceGet, CheckGet:
		return false
	}
	return v.subject() != subjectNone
}

// Grows reports whether v may increase the size of the state. The other verbs (delete, unlock, and
// session destruction or expiry) are allowed even when there is no space left.
func (v Verb) Grows() bool {
	switch v {
	case KVUnlock, KVDelete, KVDeleteCAS, KVDeleteTree, NodeDelete, NodeDeleteCAS, ServiceDelete, ServiceDeleteCAS,
		CheckDelete, CheckDeleteCAS, SessionDestroy, SessionExpire:
		return false
	}
	return v.Writes()
}

// WellFormed reports whether op has a known verb and sets exactly the field that the verb requires.
// Any other Op cannot be encoded.
func (op *Op) WellFormed() bool {
	set := [...]bool{
		subjectNone: false, subjectPair: op.Pair != nil, subjectNode: op.Node != nil, subjectService: op.Service != nil,
		subjectCheck: op.Check != nil, subjectSession: op.Session != nil,
	}
	want := op.Verb.subject()
	for s, is := range set {
		if is != (subject(s) == want && want != subjectNone) {
			return false
		}
	}
	return want != subjectNone && (!op.SkipNodeUpdate || op.Verb == NodeSet)
}
