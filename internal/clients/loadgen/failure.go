package loadgen

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// incorrectResponse is the error for an incorrect response. Its text is used as the failure kind.
type incorrectResponse string

func (w incorrectResponse) Error() string { return "incorrect response: " + string(w) }

// errTimeout indicates that a request took longer than Options.Timeout.
var errTimeout = errors.New("timeout")

// errNotStarted indicates that an open-loop request could not start before the run ended.
var errNotStarted = errors.New("not started: all clients were busy")

// transportErrorSubstrings are the substrings that classify transport errors. The full messages are
// unsuitable because they contain addresses.
var transportErrorSubstrings = []string{"connection refused", "connection reset", "broken pipe", "EOF", "handshake", "certificate", "first record does not look like a TLS handshake",
	"cannot assign requested address", "too many open files", "i/o timeout", "GOAWAY", "error reading server preface", "received message larger than max"}

// failureKind returns a short name for err. It omits addresses and keys to keep the number of
// distinct names small.
func failureKind(err error) string {
	var wrong incorrectResponse
	if errors.As(err, &wrong) || errors.Is(err, errTimeout) || errors.Is(err, errNotStarted) {
		return err.Error()
	}
	st, ok := status.FromError(err)
	if !ok {
		return "other"
	}
	if st.Code() == codes.OK {
		return "other"
	}
	text := st.Message()
	if strings.HasPrefix(text, "etcdserver: ") {
		return fmt.Sprintf("%v: %s", st.Code(), text)
	}
	for _, w := range transportErrorSubstrings {
		if strings.Contains(text, w) {
			return fmt.Sprintf("%v: %s", st.Code(), w)
		}
	}
	return st.Code().String()
}

func sortedFailures(m map[string]*Failure) []Failure {
	var out []Failure
	for _, f := range m {
		out = append(out, *f)
	}
	slices.SortFunc(out, func(a, b Failure) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), strings.Compare(a.Kind, b.Kind))
	})
	return out
}
