"""Finds the mutations of a Rust file, and rewrites the file so that each can be selected at run time.

These are the mutations:

- The condition of an `if` or a match guard becomes `false` and `true`, and that of a `while` becomes `false`.
- An operand of `&&` becomes `true`, and one of `||` becomes `false`.
- Any other `==` or `!=` becomes `true` and `false`.
- The boundary of a comparison moves, so that `<` becomes `<=`, for example.
- `+`, `-`, `min`, `max`, `any` and `all` become the opposite operation.
- An assignment, or a call whose result is unused, is deleted.
"""

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace

from .tokens import Token, flatten, line_of, parse

BOUNDARIES = {"<": ("<=", "lt", "le"), "<=": ("<", "le", "lt"), ">": (">=", "gt", "ge"), ">=": (">", "ge", "gt")}
COMPARISONS = {*BOUNDARIES, "==", "!="}
ARITHMETIC = {"+": "-", "-": "+"}
OPERATORS = {*ARITHMETIC, "*", "/", "%", "<<", ">>", "&", "|", "^"}
METHODS = {"min": "max", "max": "min", "any": "all", "all": "any"}
ASSIGNMENTS = {"=", "+=", "-=", "*=", "/=", "%=", "|=", "&=", "^=", "<<=", ">>="}
HEADERS = {"if", "while", "match", "in"}
SEPARATORS = {*ASSIGNMENTS, *HEADERS, ",", ";", ":", "=>", "->", "..", "..=", "else", "return", "break", "loop", "move"}
UNMUTATED_MACROS = {"assert", "assert_eq", "debug_assert", "debug_assert_eq", "unreachable", "panic", "write"}
UNMUTATED_ATTRIBUTES = re.compile(r"\[(cfg\(test\)|test\])")
QUOTED_CHARS_MAX = 90
SWITCH = "crate::mutation"


@dataclass(frozen=True)
class Edit:
    """The code that surrounds an expression or a statement, and that replaces one operator inside it."""

    start: int
    end: int
    # The text with `{number}` in place of the mutation's number.
    prefix: str
    suffix: str
    operator: Token | None = None


@dataclass(frozen=True)
class Mutation:
    # The file, the function and the change. It has no line number, so unrelated edits do not affect it.
    name: str
    path: str
    line: int
    edit: Edit


@dataclass
class Expression:
    """Consecutive tokens between two separators, such as commas, keywords or blocks."""

    tokens: list[Token]
    before: str
    after: str


Site = tuple[str, Edit]


def find_mutations(path: str, source: str) -> list[Mutation]:
    """Returns the mutations of all function bodies, in the order of the source."""
    mutations, occurrences = [], Counter[str]()
    for function, body in functions(parse(source), source):
        for change, edit in sorted(Finder(source).group(body), key=lambda site: site[1].start):
            name = f"{path} {function}: {change}"
            occurrences[name] += 1
            suffix = f" #{occurrences[name]}" if occurrences[name] > 1 else ""
            mutations.append(Mutation(name + suffix, path, line_of(source, edit.start), edit))
    return mutations


def instrument(source: str, edits: dict[int, Edit]) -> str:
    """Applies the edits, which are indexed by the numbers of their mutations. They can be nested."""
    # At one offset, inner expressions close first, and outer ones open first.
    insertions: list[tuple[int, int, int, int, int, str]] = []
    for number, edit in edits.items():
        # A comparison has to be the innermost of the edits of one expression, because it replaces the operator.
        rank = -1 if edit.operator else number
        insertions.append((edit.start, 2, -edit.end, -rank, 0, edit.prefix.replace("{number}", str(number))))
        insertions.append((edit.end, 0, -edit.start, rank, 0, edit.suffix))
        if edit.operator:
            insertions.append((edit.operator.start, 1, 0, 0, len(edit.operator.text), "), &("))
    parts, position = [], 0
    for offset, _, _, _, replaced, text in sorted(insertions):
        parts += [source[position:offset], text]
        position = offset + replaced
    return "".join(parts) + source[position:]


def functions(tokens: list[Token], source: str) -> Iterator[tuple[str, Token]]:
    """Yields the names and bodies of the functions, except tests and `const` functions."""
    item: list[Token] = []
    for token in tokens:
        if token.text not in ("{", ";"):
            item.append(token)
            continue
        words = [word.text for word in item]
        is_skipped = "const" in words or any(UNMUTATED_ATTRIBUTES.match(source, word.start) for word in item)
        if token.text == "{" and not is_skipped:
            if "fn" in words:
                yield words[words.index("fn") + 1], token
            elif {"impl", "mod", "trait"} & set(words):
                yield from functions(token.children, source)
        item = []


def expressions(tokens: list[Token]) -> Iterator[Expression]:
    """Splits the contents of a group. Patterns of `let` and `for`, and the parameters of closures, are omitted."""
    current: list[Token] = []
    before, pattern_end, open_headers = "", set[str](), 0
    for token in tokens:
        text = token.text
        if pattern_end:
            if text in pattern_end:
                before, pattern_end = "let" if text == "=" else text, set()
                open_headers += text == "in"
            continue
        starts_closure = text in ("|", "||") and (not current or current[-1].text in ("&", "mut"))
        is_literal = bool(current) and current[-1].text[0].isupper() and not open_headers
        if text in SEPARATORS or text in ("let", "for", "const") or starts_closure or (text == "{" and not is_literal):
            yield Expression(current, before, text)
            current, before = [], text
            if text in ("{", "=>", ";"):
                open_headers = max(open_headers - 1, 0)
            open_headers += text in HEADERS
            pattern_end = {"let": {"=", ";"}, "for": {"in"}, "const": {";"}, "|": {"|"}}.get(text, set())
        else:
            current.append(token)
    yield Expression(current, before, "")


def split(tokens: list[Token], operators: set[str]) -> tuple[list[list[Token]], list[Token]]:
    """Returns the operands and the binary operators between them."""
    operands: list[list[Token]] = [[]]
    found = []
    for token in tokens:
        if token.text in operators and token.is_spaced and not token.children:
            operands.append([])
            found.append(token)
        else:
            operands[-1].append(token)
    return operands, found


def mentions_flaw(tokens: list[Token]) -> bool:
    return any(token.text == "has_flaw" for token in flatten(tokens))


def requires_flaw(tokens: list[Token]) -> bool:
    """Whether a condition is false unless a named guard is removed."""
    conjunctions = (split(operand, {"&&"})[0] for operand in split(tokens, {"||"})[0])
    return all(any(len(term) > 2 and term[2].text == "has_flaw" for term in terms) for terms in conjunctions)


def without_branch(tokens: list[Token], first: int) -> list[Token]:
    """Replaces the block, or the body of a match arm, that starts at this index with an empty block."""
    commas = (index for index in range(first, len(tokens)) if tokens[index].text == ",")
    end = first + 1 if tokens[first].text == "{" else next(commas, len(tokens))
    return [*tokens[:first], Token("{", tokens[first].start, tokens[end - 1].end, True), *tokens[end:]]


class Finder:
    """Finds the sites in the functions of one file."""

    def __init__(self, source: str) -> None:
        self.source = source

    def group(self, group: Token) -> Iterator[Site]:
        tokens = self.without_flawed_branches(group.children)
        if group.text == "{":
            yield from self.statements(tokens)
        for expression in expressions(tokens):
            yield from self.expression(expression)
        for index, token in enumerate(tokens):
            is_skipped = index > 1 and tokens[index - 1].text == "!" and tokens[index - 2].text in UNMUTATED_MACROS
            if token.text in ("(", "[", "{") and not is_skipped:
                yield from self.group(token)

    def without_flawed_branches(self, tokens: list[Token]) -> list[Token]:
        """Empties the blocks and match arms that only named mutants execute."""
        kept = list(tokens)
        for expression in expressions(tokens):
            if expression.after not in ("{", "=>") or not requires_flaw(expression.tokens):
                continue
            following = kept.index(expression.tokens[-1]) + 1
            if expression.before == "if":
                kept = without_branch(kept, following + (expression.after == "=>"))
            elif expression.before == "match" and kept[following].children[0].text == "true":
                kept[following] = replace(kept[following], children=without_branch(kept[following].children, 2))
        return kept

    def statements(self, tokens: list[Token]) -> Iterator[Site]:
        """Deletes each assignment, and each call whose result is not used."""
        statement: list[Token] = []
        for token, following in zip(tokens, [*tokens[1:], None], strict=False):
            statement.append(token)
            first = statement[0].text
            ends_block = first in ("if", "match", "for", "while", "loop", "fn", "{") and token.text == "{"
            if token.text == ";":
                is_declaration = first in ("let", "use", "const", "type", "else", "=", ".", ";")
                is_jump = first in ("return", "break", "continue") or first in UNMUTATED_MACROS
                if not is_declaration and not is_jump:
                    prefix = f"if !{SWITCH}::is_selected({{number}}) {{ "
                    yield f"delete {self.quote(statement[:-1])}", Edit(statement[0].start, token.end, prefix, " }")
                statement = []
            elif ends_block and (following is None or following.text not in ("else", "=")):
                statement = []

    def expression(self, expression: Expression) -> Iterator[Site]:
        tokens = expression.tokens
        if not tokens or tokens[0].text in (".", "?") or tokens[0].is_spaced and tokens[0].text in OPERATORS:
            return
        # An expression that ends with an operator continues with a block, an `if`, a `match` or a `let`.
        is_complete = tokens[-1].text not in {*OPERATORS, *COMPARISONS, "&&", "||", "!"} or bool(tokens[-1].children)
        is_condition = expression.before in ("if", "while") and is_complete
        if is_condition and not mentions_flaw(tokens):
            yield self.constant(tokens, "false")
            if expression.before == "if":
                yield self.constant(tokens, "true")
        disjuncts, _ = split(tokens, {"||"})
        for disjunct in disjuncts:
            if requires_flaw(disjunct):
                continue
            terms, _ = split(disjunct, {"&&"})
            for term in terms:
                # The first term after `let` can be the value that a pattern of an `if let` matches.
                is_unknown = term is terms[0] and disjunct is disjuncts[0] and self.follows_if_let(expression)
                if not term or (term[-1] is tokens[-1] and not is_complete):
                    continue
                is_operand = len(terms) + len(disjuncts) > 2
                if is_operand and not is_unknown and not mentions_flaw(term):
                    yield self.constant(term, "true" if len(terms) > 1 else "false")
                yield from self.comparison(term, may_negate=not is_operand and not is_condition)

    def follows_if_let(self, expression: Expression) -> bool:
        keyword = self.source.rfind("let ", 0, expression.tokens[0].start)
        return expression.before == "let" and self.source[:keyword].rstrip().endswith(("if", "while", "&&"))

    def comparison(self, tokens: list[Token], may_negate: bool) -> Iterator[Site]:
        operands, operators = split(tokens, COMPARISONS)
        start, end = tokens[0].start, tokens[-1].end
        if len(operators) == 1 and all(operands):
            operator = operators[0]
            if operator.text in BOUNDARIES:
                replacement, original, mutated = BOUNDARIES[operator.text]
                prefix, suffix = (
                    f"{SWITCH}::compare({{number}}, &(",
                    f"), PartialOrd::{original}, PartialOrd::{mutated})",
                )
                yield f"`{replacement}` in {self.quote(tokens)}", Edit(start, end, prefix, suffix, operator)
            elif may_negate:
                yield self.constant(tokens, "true")
                yield self.constant(tokens, "false")
        for operand in operands:
            yield from self.arithmetic(operand)

    def arithmetic(self, tokens: list[Token]) -> Iterator[Site]:
        operands, operators = split(tokens, OPERATORS)
        if not all(operands):
            return
        # Trait bounds and the difference of two sets use the same operators.
        is_number = tokens[0].text != "&" and not any(token.text in ("dyn", "impl") for token in tokens)
        for operator in operators:
            if operator.text in ARITHMETIC and is_number:
                yield self.swap(tokens, operator, ARITHMETIC[operator.text])
        for operand in operands:
            first = next(
                (index for index, token in enumerate(operand) if token.text not in ("!", "*", "&", "mut", "-")), 0
            )
            for index in range(first + 2, len(operand) - 1):
                dot, method, arguments = operand[index - 1 : index + 2]
                if dot.text == "." and method.text in METHODS and arguments.text == "(":
                    yield self.swap(operand[first : index + 2], method, METHODS[method.text])

    def constant(self, tokens: list[Token], value: str) -> Site:
        edit = Edit(tokens[0].start, tokens[-1].end, f"{SWITCH}::choose({{number}}, ", f", {value})")
        return f"`{value}` for {self.quote(tokens)}", edit

    def swap(self, tokens: list[Token], token: Token, replacement: str) -> Site:
        start, end = tokens[0].start, tokens[-1].end
        mutated = self.source[start : token.start] + replacement + self.source[token.end : end]
        prefix = f"(if {SWITCH}::is_selected({{number}}) {{ {mutated} }} else {{ "
        return f"`{replacement}` in {self.quote(tokens)}", Edit(start, end, prefix, " })")

    def quote(self, tokens: list[Token]) -> str:
        """The code on one line, in a form that does not depend on where rustfmt breaks it."""
        text = re.sub(r"//[^\n]*", "", self.source[tokens[0].start : tokens[-1].end])
        text = re.sub(r"(?<=[(\[])\s+|,?\s+(?=[)\]])|\s+(?=\.\w)|,(?=\s+\})", "", text)
        text = " ".join(text.split())
        return f"`{text}`" if len(text) <= QUOTED_CHARS_MAX else f"`{text[:QUOTED_CHARS_MAX].rstrip()}...`"
