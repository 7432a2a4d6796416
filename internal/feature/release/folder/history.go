package folder

import (
	"regexp"
	"slices"
)

// historyComment matches the history ID among a document's leading comments. The ID is stored as a comment because
// a further field would be read as a key. JSON documents therefore have none.
var historyComment = regexp.MustCompile(`\A(?:\x{feff})?(?:#.*\n)*?# history: ([0-9a-f]{32})\r?\n`)

// historyLine returns the comment with the history ID of a folder, or "".
func (f Folder) historyLine() string {
	if f.History == "" || f.Revision == 0 {
		return ""
	}
	return "# history: " + f.History + "\n"
}

func historyOf(text []byte) string {
	if found := historyComment.FindSubmatch(text); found != nil {
		return string(found[1])
	}
	return ""
}

// ReplaceHistory replaces the history ID in a document, if it has one. An empty ID removes it.
func ReplaceHistory(text []byte, id string) []byte {
	at := historyComment.FindSubmatchIndex(text)
	if at == nil {
		return text
	}
	if id == "" {
		return slices.Concat(text[:at[2]-len("# history: ")], text[at[1]:])
	}
	return slices.Concat(text[:at[2]], []byte(id), text[at[3]:])
}
