package node

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/member"
)

func TestFailedStartClosesOpenPartsInReverseOrder(t *testing.T) {
	t.Parallel()
	n := newNode(member.New(t.Context(), config.Server(), member.System(slog.New(slog.DiscardHandler)), nil))
	errOpen, errClose := errors.New("cannot open"), errors.New("cannot close")
	var events []string
	named := func(name string, opening, closing error) part {
		return func(context.Context) error {
			events = append(events, "open "+name)
			n.background(func() { t.Errorf("the task of part %s ran although the start failed", name) })
			n.onClose(func() error {
				events = append(events, "close "+name)
				return closing
			})
			return opening
		}
	}
	_, err := n.start(t.Context(), []part{named("a", nil, nil), named("b", nil, errClose), named("c", errOpen, nil), named("d", nil, nil)})
	if !errors.Is(err, errOpen) || !errors.Is(err, errClose) {
		t.Errorf("start returned %v, want both errors", err)
	}
	if got, want := strings.Join(events, ", "), "open a, open b, open c, close c, close b, close a"; got != want {
		t.Errorf("events = %s, want %s", got, want)
	}
}
