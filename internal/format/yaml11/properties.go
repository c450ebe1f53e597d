package yaml11

import (
	"bytes"
	"fmt"
	"regexp"

	"go.yaml.in/yaml/v3"
)

// YAML takes an unquoted word that begins with !, & or * for a tag, an anchor or an alias. Such a word is often a
// password, so the messages in this file do not quote it.

// checkTagsAndAnchors checks the tags and anchors of a document, which would otherwise swallow the first word of a value.
func checkTagsAndAnchors(doc *yaml.Node) (warnings []string, err error) {
	nodes := []*yaml.Node{doc}
	aliased := map[*yaml.Node]bool{}
	for i := 0; i < len(nodes); i++ {
		aliased[nodes[i].Alias] = true
		nodes = append(nodes, nodes[i].Content...)
	}
	for _, n := range nodes {
		if n.Style&yaml.TaggedStyle != 0 && !hasSupportedTag(n) {
			return nil, needsQuotesError(n.Line, '!', "a tag")
		}
		unusedAnchor := n.Anchor != "" && !aliased[n]
		if unusedAnchor && n.Kind == yaml.ScalarNode {
			err := needsQuotesError(n.Line, '&', "an anchor")
			if n.Value == "" {
				return nil, err
			}
			warnings = append(warnings, err.Error())
		}
	}
	return warnings, nil
}

// hasSupportedTag reports whether the node's tag is !!str or only confirms the type of its value.
func hasSupportedTag(n *yaml.Node) bool {
	switch n.Kind {
	case yaml.MappingNode:
		return n.Tag == "!!map"
	case yaml.SequenceNode:
		return n.Tag == "!!seq"
	}
	return n.Tag == "!!str" || n.Tag == "!!"+string(resolveImplicitKind(n.Value))
}

var unknownAliasPattern = regexp.MustCompile(`unknown anchor '(.*)' referenced`)

// explainUnknownAlias replaces the parser's error for an undefined alias, which has the word but not its line. It returns
// other errors unchanged.
func explainUnknownAlias(err error, document []byte) error {
	found := unknownAliasPattern.FindStringSubmatch(err.Error())
	if found == nil {
		return err
	}
	before, _, _ := bytes.Cut(document, []byte("*"+found[1]))
	return needsQuotesError(bytes.Count(before, []byte("\n"))+1, '*', "an alias")
}

func needsQuotesError(line int, indicator rune, meaning string) error {
	return fmt.Errorf("line %d: YAML reads a word that begins with %c as %s; put the value in quotes", line, indicator, meaning)
}
