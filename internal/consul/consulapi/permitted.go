package consulapi

import (
	"net/http"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
)

// permitted answers questions about the caller's own permissions. A token cannot read its policies,
// and trying a request would change data or be audited as a refusal.
func (c *call) permitted() error {
	texts := c.query["q"]
	if len(texts) > consultypes.MaxQuestions {
		return refuse(http.StatusBadRequest, "Too many questions: expected at most %d", consultypes.MaxQuestions)
	}
	if err := c.identify(c.r.Context(), true); err != nil {
		return err
	}
	if c.caller.Assumed {
		return refuse(http.StatusServiceUnavailable, "no server has reported the caller's permissions yet")
	}

	// An enrolled agent lends its own permissions only to reads; see presentToken.
	readsOnly := c.api.o.Tokens.Enrolled() && !access.IsSubjectSecret(c.who.Secret()) &&
		!c.isRecoveryToken(consultypes.TokenOf(c.r.Header))

	answers := make([]bool, len(texts))
	for i, text := range texts {
		q, ok := policy.ParseQuestion(text)
		if !ok {
			return refuse(http.StatusBadRequest, "Invalid question: expected VERB:RESOURCE:SCOPE:NAME, such as write:key:one:app/color")
		}
		if q.Verb == policy.Write && readsOnly {
			continue
		}
		answers[i] = policy.Answer(&c.caller.View, &c.caller.Who, q)
	}
	return c.ok(answers)
}
