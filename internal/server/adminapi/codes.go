package adminapi

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// codeKeeper activates recovery codes. Each method returns the resulting state.
type codeKeeper interface {
	Prepare(ctx context.Context, who policy.Principal) (ticket string, inForce []string, err error)
	Commit(ctx context.Context, who policy.Principal, ticket, code string) (inForce []string, err error)
	Withdraw(ctx context.Context, who policy.Principal, ticket string) (inForce []string, err error)
}

// serveCodeSteps registers the routes with which a client stores a new recovery code before the code
// takes effect.
func serveCodeSteps(m *mux, routes api.CodeRoutes, keeper func(*call, admintypes.CodeStep) codeKeeper) {
	serve(m, routes.Prepare, func(c *call, b admintypes.CodeStep) (admintypes.CodeState, error) {
		ticket, inForce, err := keeper(c, b).Prepare(c.ctx, c.who)
		return admintypes.CodeState{Ticket: ticket, InForce: inForce}, err
	})
	serve(m, routes.Commit, func(c *call, b admintypes.CodeStep) (admintypes.CodeState, error) {
		inForce, err := keeper(c, b).Commit(c.ctx, c.who, b.Ticket, b.Code)
		return admintypes.CodeState{Ticket: b.Ticket, InForce: inForce}, err
	})
	serve(m, routes.Withdraw, func(c *call, b admintypes.CodeStep) (admintypes.CodeState, error) {
		inForce, err := keeper(c, b).Withdraw(c.ctx, c.who, b.Ticket)
		return admintypes.CodeState{Ticket: b.Ticket, InForce: inForce}, err
	})
}

// keyring is the keyring of a member's data directory. keyring is implemented by *datadir.Dir.
type keyring interface {
	AddRecovery() (code string, err error)
	AddRecoveryCode(code string) error
	RecoveryCodes() (ids []string)
}

// keyringCodes implements codeKeeper for the keyring of this process.
type keyringCodes struct {
	ring       keyring
	owner      string // names the keyring in tickets
	log        *slog.Logger
	allows     func(who policy.Principal) bool
	administer func(who policy.Principal, action string) error            // authorizes and records a step
	added      func(ctx context.Context, who policy.Principal, id string) // optional; records the creator of a code

	mu        sync.Mutex
	withdrawn int // number of withdrawals; each invalidates all earlier tickets
}

var (
	// errOtherKeyring makes the client try its next endpoint.
	errOtherKeyring = fault.New(fault.Unavailable, "the recovery code was prepared for another member's keyring")
	errWithdrawn    = fault.New(fault.Conflict, "the recovery code was withdrawn")
)

// memberCodes returns the keyringCodes of a member, which require the permission to rotate keys.
func memberCodes(o *Options) *keyringCodes {
	member := fmt.Sprintf("member %x", o.Member)
	return &keyringCodes{
		ring: o.Keyring, owner: member, log: o.Log,
		allows: func(who policy.Principal) bool { return o.Core.Allows(who, policy.KeyRotate) },
		added: func(ctx context.Context, who policy.Principal, id string) {
			o.Authority.Inventory.RecordKeySlot(ctx, who, o.Member, id)
		},
		administer: func(who policy.Principal, action string) error {
			return o.Authority.Administer(who, policy.KeyRotate, action, member)
		},
	}
}

func (k *keyringCodes) ticket() string { return fmt.Sprintf("%s/%d", k.owner, k.withdrawn) }

// Prepare implements codeKeeper.
func (k *keyringCodes) Prepare(_ context.Context, who policy.Principal) (string, []string, error) {
	if err := k.administer(who, "recovery code prepare"); err != nil {
		return "", nil, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.ticket(), k.ring.RecoveryCodes(), nil
}

// allow authorizes the caller and checks that this member issued the ticket.
func (k *keyringCodes) allow(who policy.Principal, action, ticket string) error {
	if k.allows(who) && !strings.HasPrefix(ticket, k.owner+"/") {
		return errOtherKeyring
	}
	return k.administer(who, action)
}

// Commit implements codeKeeper.
func (k *keyringCodes) Commit(ctx context.Context, who policy.Principal, ticket, code string) ([]string, error) {
	if err := k.allow(who, actionRecovery, ticket); err != nil {
		return nil, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if ticket != k.ticket() {
		return nil, errWithdrawn
	}
	before := k.ring.RecoveryCodes()
	if err := k.ring.AddRecoveryCode(code); err != nil {
		return nil, err
	}
	for _, id := range k.ring.RecoveryCodes() {
		if k.added != nil && !slices.Contains(before, id) {
			k.added(ctx, who, id)
		}
	}
	k.log.Info("created a recovery code for the keyring", "by", who.String())
	return k.ring.RecoveryCodes(), nil
}

// Withdraw implements codeKeeper.
func (k *keyringCodes) Withdraw(_ context.Context, who policy.Principal, ticket string) ([]string, error) {
	if err := k.allow(who, "recovery code withdraw", ticket); err != nil {
		return nil, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.withdrawn++
	return k.ring.RecoveryCodes(), nil
}
