package problem

// The location of a member's key.
var (
	KEKOutsideVolume = declare("kek-outside-volume", Advice, "security/encryption-at-rest.md#data-on-a-volume", "A member's volume is unreadable without a key file that is elsewhere on its host")
	KEKIgnored       = declare("kek-ignored", Advice, "security/encryption-at-rest.md#an-ignored-kek", "A member does not use the key that its `--seal-kek` names")
)
