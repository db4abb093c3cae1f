package adminapi

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// codeKeeper activates recovery codes. Each method returns the resulting state.
type codeKeeper interface {
	Prepare(ctx context.Context, who policy.Principal) (ticket string, inForce []string, err error)
	Commit(ctx context.Context, who policy.Principal, ticket, code string) (inForce []string, err error)
	Withdraw(ctx context.Context, who policy.Principal, ticket string) (inForce []string, err error)
}

// serveCodeSteps lets a client store a new recovery code before the code takes effect. Each route
// takes a CodeStep and returns a CodeState:
//
//	POST PATH/prepare    checks that the caller can commit, without changing anything
//	POST PATH/commit     activates the client's code; idempotent
//	POST PATH/withdraw   ensures that no later commit with this ticket takes effect
func serveCodeSteps(mux *http.ServeMux, path string, principal func(context.Context) policy.Principal, keeper func() (codeKeeper, error)) {
	for _, step := range []string{"prepare", "commit", "withdraw"} {
		mux.HandleFunc("POST "+admintypes.AdminPrefix+path+"/"+step, func(w http.ResponseWriter, r *http.Request) {
			var req admintypes.CodeStep
			if !readJSON(w, r, &req) {
				return
			}
			ctx, state := r.Context(), admintypes.CodeState{Ticket: req.Ticket}
			k, err := keeper()
			switch {
			case err != nil:
			case step == "prepare":
				state.Ticket, state.InForce, err = k.Prepare(ctx, principal(ctx))
			case step == "commit":
				state.InForce, err = k.Commit(ctx, principal(ctx), req.Ticket, req.Code)
			default:
				state.InForce, err = k.Withdraw(ctx, principal(ctx), req.Ticket)
			}
			answerJSON(w, state, err)
		})
	}
}

// serveCodes registers the two-phase routes for the backup recovery code, with and without rotation
// of the signing key.
func (b backups) serveCodes(mux *http.ServeMux) {
	for path, rotate := range map[string]bool{"backup/recovery": false, "backup/rotate": true} {
		serveCodeSteps(mux, path, b.principal, func() (codeKeeper, error) {
			s, err := b.service()
			return backup.CodeChange{Service: s, Rotate: rotate}, err
		})
	}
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
