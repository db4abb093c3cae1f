// Package web is the framework of the console: routes, templates, the page shell and its scripts.
//
// A browser that navigates to any console URL receives the shell, which contains no cluster data.
// The shell's script requests the same URL again with the session's credentials, and inserts the
// HTML that a Handler has rendered with html/template. A Section supplies handlers and templates,
// and normally needs no script, because these attributes describe its behavior:
//
//	data-src="URL"      Loads the element's content from URL. The children are shown until then.
//	                    View.Refresh and View.Next make the element load again. Loading pauses
//	                    while the tab is hidden, and ends when the element is removed.
//	data-keep           Keeps the element's children when the surrounding view is refreshed.
//	data-verdict="TEXT" Marks a statement about the present in a view that refreshes. TEXT replaces
//	                    the element's content while the refresh fails or is overdue.
//	data-into="ID"      On a top-level <template> of a view: moves its content into the element ID.
//	                    data-mode is append, prepend or replace. data-limit="N" on the destination
//	                    drops the oldest children beyond N.
//	data-load="URL"     On a button with data-into="ID": makes URL the data-src of that element.
//	data-pause="ID"     On a button: stops or resumes the loading of an element. The button's
//	                    data-resume attribute is its label while loading is stopped.
//	data-auto           On a GET form: submits the form while the user types.
//	data-copy           On a button: copies the attribute's percent-encoded value or, if that is
//	                    empty, the text of the preceding element.
//	data-download="URL" On a button: saves the View.File of URL.
//	data-draft          On a text area: asks before its changes are discarded, or are saved as
//	                    invalid JSON. With the value "unsaved", the initial text is a change too.
//	data-secret         On a draft: asks before it is saved empty.
//	data-encoding="E"   On the select of a draft's encoding, which is E at first: converts the draft.
//	                    The form's element with data-encoding-note explains the result.
//	data-shortcut="/"   Focuses the element when the key is pressed.
//
// A POST form cannot be submitted while the page or a part of it loads. Its handler redirects with a
// notice after a success, and returns a page only after a conflict.
//
// Templates do not check permissions. Options.Needs says what each address needs, and the site
// removes or disables the links, buttons and forms of a rendered view that the user may not use.
//
// An element with an id is matched by that id when a view is refreshed. The content security policy
// forbids inline scripts and style attributes. URLs are relative to the console's root; the template
// function link builds them.
package web
