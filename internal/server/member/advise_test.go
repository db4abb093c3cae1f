package member

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
)

// TestAdviseOnTakenPorts: a second member or agent on one host gets a hint why it cannot start, whichever library opens the port.
func TestAdviseOnTakenPorts(t *testing.T) {
	for _, err := range []error{
		fmt.Errorf("listen on http://127.0.0.1:8500: %w", syscall.EADDRINUSE),
		errors.New("gossip on 127.0.0.1:8301: Failed to start TCP listener: bind: address already in use"),
	} {
		got := Advise(err)
		if got.Error() != err.Error() || !strings.Contains(fault.From(got).Hint, "ss -lntup") {
			t.Errorf("%v: %s", got, fault.From(got).Hint)
		}
	}
}
