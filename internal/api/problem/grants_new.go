package problem

// GrantAllowsEveryHost is advice, because an admin may have intended the grant.
var GrantAllowsEveryHost = declare("grant-allows-every-host", Advice, "certificates/issuing.md#narrow-a-grant", "A grant can obtain certificates for every host of its CA")
