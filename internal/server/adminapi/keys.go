package adminapi

import (
	"encoding/base64"
	"fmt"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

func serveKeys(m *mux) {
	serve(m, api.Seal, func(c *call, b admintypes.SealRequest) (admintypes.SealState, error) {
		if err := c.Core.Require(c.who, c.action, "seal"); err != nil {
			return admintypes.SealState{}, err
		}
		return c.Seal(c.ctx, c.who, b)
	})
	serve(m, api.KeyringCode.Create, func(c *call, _ api.None) (admintypes.RecoveryAnswer, error) {
		if err := c.Authority.Administer(c.who, c.action, actionRecovery, fmt.Sprintf("member %x", c.Member)); err != nil {
			return admintypes.RecoveryAnswer{}, err
		}
		code, err := c.Keyring.AddRecovery()
		if err == nil {
			c.Log.Info("created a recovery code for the keyring", "by", c.who.String())
		}
		return admintypes.RecoveryAnswer{Code: code}, err
	})
	serve(m, api.GossipKey, func(c *call, _ api.None) (admintypes.KeyAnswer, error) {
		if err := c.Authority.Administer(c.who, c.action, "gossip key read", "for agents"); err != nil {
			return admintypes.KeyAnswer{}, err
		}
		key, err := c.GossipKey(c.ctx)
		return admintypes.KeyAnswer{Key: base64.StdEncoding.EncodeToString(key)}, err
	})
	serve(m, api.RotateGossipKey, func(c *call, b api.GossipStep) (admintypes.GossipRotation, error) {
		if err := c.Authority.Administer(c.who, c.action, "gossip key replace", ""); err != nil {
			return admintypes.GossipRotation{}, err
		}
		return c.RotateGossipKey(c.ctx, b.Finish)
	})
	serve(m, api.SecretRotation, func(c *call, _ api.None) (admintypes.SecretRotation, error) {
		return c.SecretReplaced(c.ctx)
	})
	serve(m, api.RotateSecret, func(c *call, _ api.Empty) (admintypes.SecretRotation, error) {
		if err := c.Authority.Administer(c.who, c.action, "cluster secret replace", ""); err != nil {
			return admintypes.SecretRotation{}, err
		}
		return c.ReplaceSecret(c.ctx, c.who)
	})
}

func serveKMS(m *mux) {
	serve(m, api.KMSStatus, func(c *call, _ api.None) (pkitypes.KeyStatus, error) {
		return c.Keys.Status(c.ctx, c.who)
	})
	serve(m, api.KMSEncrypt, func(c *call, b admintypes.Plain) (pkitypes.Sealed, error) {
		return c.Keys.Encrypt(c.ctx, c.who, b.Plaintext)
	})
	serve(m, api.KMSDecrypt, func(c *call, b pkitypes.Sealed) (admintypes.Plain, error) {
		plain, err := c.Keys.Decrypt(c.ctx, c.who, b)
		return admintypes.Plain{Plaintext: plain}, err
	})
	serve(m, api.EnrollKMS, func(c *call, b pkitypes.EnrolRequest) (pkitypes.EnrolResponse, error) {
		return c.Keys.Enrol(c.ctx, c.who, b)
	})
	serve(m, api.RotateKMSKey, func(c *call, _ api.Empty) (pkitypes.KeyStatus, error) {
		return c.Keys.Rotate(c.ctx, c.who)
	})
	serve(m, api.ListKMSKeys, func(c *call, _ api.None) (pkitypes.KeyList, error) {
		return c.Keys.List(c.ctx, c.who)
	})
	serve(m, api.DisableKMSKey, func(c *call, b pkitypes.DisableKeyRequest) (pkitypes.KeyChange, error) {
		return c.Keys.Disable(c.ctx, c.who, b)
	})
	serve(m, api.EnableKMSKey, func(c *call, b pkitypes.EnableKeyRequest) (pkitypes.KeyEnabling, error) {
		return c.Keys.Enable(c.ctx, c.who, b)
	})
}
