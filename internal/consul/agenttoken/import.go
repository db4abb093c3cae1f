package agenttoken

import (
	"encoding/json"

	"holdfast.dev/holdfast/internal/base/layout"
)

// Import replaces the persisted tokens. It must be called before Open.
func Import(store Store, secrets map[Slot]string) error {
	data, err := json.Marshal(secrets)
	if err != nil {
		return err
	}
	return store.Store(layout.AgentTokens, data)
}
