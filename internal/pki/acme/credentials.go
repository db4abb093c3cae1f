package acme

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// This file implements the admin operations that list and revoke accounts and external account
// keys.

const (
	kindAccount = "acme-account"
	kindKey     = "acme-key"
)

var (
	errNoAccount = fault.New(fault.NotFound, "ACME account not found").WithHint("to see the valid IDs, run: holdfast credential list --kind " + kindAccount)
	errNoKey     = fault.New(fault.NotFound, "ACME external account key not found").WithHint("to see the valid IDs, run: holdfast credential list --kind " + kindKey)
	errKeyUsed   = fault.New(fault.Conflict, "the external account key has already been used to create an account")
)

// CredentialRows describes the rows that store accounts and external account keys.
func CredentialRows() []authority.CredentialRows {
	return []authority.CredentialRows{
		{Prefix: caspace.ACMEAccountRows, Kinds: []string{kindAccount}, Read: readAccount},
		{Prefix: caspace.ACMEExternalRows, Kinds: []string{kindKey}, Shared: true, Read: readExternal},
	}
}

func readAccount(_ context.Context, name string, value []byte) (*pkitypes.Credential, error) {
	var a account
	if err := json.Unmarshal(value, &a); err != nil || a.Status != statusValid {
		return nil, err
	}
	served, _, _ := strings.Cut(name, "/")
	return &pkitypes.Credential{
		ID: kindAccount + "/" + name, Kind: kindAccount, Subject: strings.Join(a.Contact, ","), Authority: served, Created: a.Created, By: a.By, Parent: a.Parent,
	}, nil
}

func readExternal(_ context.Context, name string, value []byte) (*pkitypes.Credential, error) {
	var e external
	if err := json.Unmarshal(value, &e); err != nil || e.Account != "" {
		return nil, err
	}
	served, _, _ := strings.Cut(name, "/")
	return &pkitypes.Credential{ID: kindKey + "/" + name, Kind: kindKey, Authority: served, Created: e.Created, By: e.By, Parent: e.Parent, Shared: true}, nil
}

// updateRow reads a row into v, calls edit and writes the row back, retrying on conflicts. It
// returns missing if the row does not exist.
func (s *Server) updateRow(ctx context.Context, key string, v any, missing error, edit func() error) error {
	for range 20 {
		r, err := s.read(ctx, key, v)
		if err == nil && r.revision == 0 {
			err = missing
		}
		if err == nil {
			err = edit()
		}
		if err == nil {
			err = s.write(ctx, change{r, v})
		}
		if !errors.Is(err, errConcurrentUpdate) {
			return err
		}
	}
	return errConcurrentUpdate
}

// RevokeKey revokes an external account key that has not been used.
func (s *Server) RevokeKey(ctx context.Context, who policy.Principal, name, id string) error {
	ctx, err := s.o.Authority.AdministerCA(ctx, who, policy.CARevoke, name, "acme external account revoke", name+", "+id)
	if err != nil {
		return err
	}
	var e external
	return s.updateRow(ctx, caspace.ACMEExternalRows+name+"/"+id, &e, errNoKey, func() error {
		if e.Account != "" && e.Account != statusRevoked {
			return errKeyUsed.WithHint("revoke the account instead: holdfast credential revoke %s/%s/%s", kindAccount, name, e.Account)
		}
		e.Account = statusRevoked // older releases and restores treat the key as used
		return nil
	})
}

// RevokeAccount revokes an account, so that subsequent requests from the account are rejected.
// Certificates issued to the account remain valid.
func (s *Server) RevokeAccount(ctx context.Context, who policy.Principal, name, id string) error {
	ctx, err := s.o.Authority.AdministerCA(ctx, who, policy.CARevoke, name, "acme account revoke", name+", "+id)
	if err != nil {
		return err
	}
	var a account
	return s.updateRow(ctx, caspace.ACMEAccountRows+name+"/"+id, &a, errNoAccount, func() error {
		a.Status = statusRevoked
		return nil
	})
}

// revokedPage and searchedPage limit the work of one RevokeOrdered call, because each revocation is
// a separate write.
const revokedPage, searchedPage = 100, 5_000

// RevokeOrdered revokes an account and the unexpired certificates that it ordered, one page per
// call.
func (s *Server) RevokeOrdered(ctx context.Context, who policy.Principal, name, id, from, reason string) (*pkitypes.RevokedPage, error) {
	if _, err := certs.ParseReason(reason); err != nil {
		return nil, err
	}
	if err := s.RevokeAccount(ctx, who, name, id); err != nil { // first prevent new orders
		return nil, err
	}
	rest := caspace.Prefix(caspace.ACMEIssuedRows)
	rest.Start = []byte(caspace.ACMEIssuedRows + max(from, timeKey(s.o.Now())))
	page, err := s.space.Range(ctx, mvcc.Query{Span: rest, Limit: searchedPage, NoCount: true}, false)
	if err != nil {
		return nil, err
	}
	out := &pkitypes.RevokedPage{Revoked: []pkitypes.Revoked{}}
	for _, kv := range page.KVs {
		key := string(kv.Key[len(caspace.ACMEIssuedRows):])
		if len(out.Revoked) >= revokedPage {
			return out, nil
		}
		out.Next = key + "\x00"
		var o issuedRecord
		if err := caspace.Decode(&kv, &o); err != nil {
			return nil, err
		}
		if o.Account != id {
			continue
		}
		done, err := s.o.Authority.Revoker.Revoke(ctx, who, authority.RevokeRequest{Authority: name, Serial: key[strings.LastIndexByte(key, '/')+1:], Reason: reason})
		if err != nil && !errors.Is(err, pkitypes.ErrNoSuchCertificate) {
			return nil, err
		}
		for _, r := range done {
			if !r.Already {
				out.Revoked = append(out.Revoked, r)
			}
		}
	}
	if !page.More {
		out.Next = ""
	}
	return out, nil
}

// Clients returns a summary of the clients of each CA that has ACME enabled, based on this member's
// local state.
func (s *Server) Clients(ctx context.Context) (clients []string, err error) {
	err = s.space.Scan(ctx, caspace.Prefix(caspace.ACMESettingsRows), true, caspace.JSON(func(kv *mvcc.KV, settings pkitypes.ACMESettings) error {
		if !settings.On {
			return nil
		}
		name := string(kv.Key[len(caspace.ACMESettingsRows):])
		accounts, err := s.count(ctx, caspace.ACMEAccountRows+name+"/")
		clients = append(clients, fmt.Sprintf("ACME clients of %s (accounts: %d)", name, accounts))
		return err
	}))
	return clients, err
}
