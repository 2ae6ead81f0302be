"""Find the passwords and other credentials in a text of any syntax, such as a configuration file or a program.

A credential is the value of a key with a telling name, or has a place of its own, such as in a URL. This module looks
only at keys and syntax, and `inventory` judges the values.
"""

from __future__ import annotations

import re
import string
from collections.abc import Iterator
from typing import NamedTuple

CREDENTIAL_KEY = (
    r"(?P<key>pass(?:word|wd|phrase|code)|requirepass|masterauth|secret|credential|cookie|r[ow]community"
    r"|(?<!by)(?<!com)(?<!proxy_)(?<!cgi_)(?<!grpc_)pass|pwd|(?:(?<![a-z])|root|bind|admin)pw|(?<![a-z])psk"
    r"|(?<!cluster[-_])token"
    r"|(?:api|access|account|secret|private|master|encryption|shared|signing|auth|licen[cs]e)[-_.]?key)"
)
"""The end of a name, as in `--db-password` or `apiKey`. A cluster token is only the cluster's name."""
_AMBIGUOUS_KEY = r"(?P<ambiguous>key|auth|encrypt|salt|seed|licen[cs]e|jwt|hmac)"
"""These also name what is no secret, as in `auth = trust` or `key = 17`."""
_SUFFIX = r"(?![\w.-]{0,60}(?:pass|secret|token))(?:[-_.][a-z]|(?-i:[A-Z](?=[a-z])))[\w-]{0,60}"
"""The rest of a name such as `secret_key_base` or `password_encryption`. It makes any key ambiguous."""
_KEY = rf"(?:{CREDENTIAL_KEY}|{_AMBIGUOUS_KEY})s?(?:[-_]?\d+)?(?P<suffix>{_SUFFIX})?(?![\w-])"

_MAX_CONTEXT_LENGTH = 200
_MAX_BLOCK_LENGTH = 4000
_FLAGS = re.IGNORECASE | re.MULTILINE
_NAME_CHARACTERS = string.ascii_letters + string.digits + "_.-"

_QUOTED = (
    r"""(?:[bfru]{1,2}|<<|@)?(?P<quote>"{3}|'{3}|\\"|["'`])"""
    r"(?P<value>(?:(?P=quote){2}|(?!(?P=quote))(?:\\.|[^\\\n])){1,8000})(?P=quote)"
)
"""Such as `"VALUE"`, `b'VALUE'`, Erlang's `<<"VALUE">>`, or `\\"VALUE\\"` within another string."""
_SHELL_QUOTED = r"""'(?P<value>(?:'"'"'|'\\''|[^'\n]){1,8000})'(?!\S)"""
_NEXT_KEY = r"[;,&][a-z][\w.-]*=|;[a-z]+(?: [a-z]+)+=|\\n"
"""What follows a value in a list without spaces: `&user=` or `;User Id=`."""
_BARE = rf"""(?P<value>[^\s"'`=]\S{{0,8000}}?)(?={_NEXT_KEY}|["';,]*(?:\s|$))"""
_BARE_IN_BRACKETS = rf"""(?P<value>[^\s"'`=]\S{{0,8000}}?)(?={_NEXT_KEY}|,["']?\w+["']?:|["';,)\]}}]*(?:\s|$))"""
_LINE_END = r";?[ \t\r]*(?:$|(?<=\s)(?:#|;|//))"

_ASSIGNMENT = (
    r"""(?:\\?["'`]\]?)?(?:(?: *: *| +)&?(?:str|string|bytes)\b)?"""
    r"[ \t]*(?::=|=>|\?=|=(?!=)|:(?![:/]))[ \t]*(?:(?:&\w+|!!\w+) +)?"
)
"""What leads from a key to its value, such as ` = `, `": `, `'] = ` or `: str = `."""
_COLLECTION = r"""[\[{][\s"']|\[[^\]\n]{0,2000}\](?![^\s,;}])|\{\w+ ?[:=]|[|>][+-]?\s"""
"""How a list, a map or a block of lines begins. A password may begin with a bracket too."""
_NAME_THEN_VALUE = r"""["']?(?:</name>)?[\s,]*["'<]?value["']?[ \t]*[=:][ \t]*"""
"""The key is itself a value, as in `name="password" value=` or in a list of variables."""
_DEFAULT = r"""(?:["'][\])]+)?\s*(?:or |\|\||\?\?|\?:|\.(?:unwrap_or|orElse|getOrElse)\w*\((?:\|\w*\|)?)\s*"""
"""What leads from a variable to its default in a program, such as `") or ` or ` || `."""
_NEXT_ARGUMENT = r"""["']?\s*,\s*(?:(?:\w+=[^,()]{1,80},\s*){0,8}?default\s*=\s*)?"""

_SYNTAXES = (
    # What precedes the key's name, and what follows it. The first syntax that fits is taken.
    (r"\$\{$", r"(?::?[-=]|:)(?P<value>[^}?+\n][^}\n]{0,2000})\}"),  # ${PASSWORD:-VALUE}
    (r"\$\{$", r"(?P<value>)"),  # any other use of that variable
    (r"[?&]$", r"""=(?P<value>[^\s&#"']+)"""),  # ?password=VALUE&
    ("", rf"{_NAME_THEN_VALUE}{_QUOTED}"),
    ("", rf"{_NAME_THEN_VALUE}{_BARE_IN_BRACKETS}"),
    (  # <password>VALUE</password>, <entry key="password">VALUE</entry>, <name>password</name><value>VALUE</value>
        "",
        r"""(?:["']|</name>\s*<value| [^<>\n]{1,80})?>\s*(?:<!\[CDATA\[)?(?P<value>[^<\n]{1,8000}?)(?:\]\]>)?\s*</""",
    ),
    ("", rf"[= ]{_SHELL_QUOTED}"),  # --password 'VAL'"'"'UE'
    ("", rf"(?:{_ASSIGNMENT}|[ \t]+|{_DEFAULT}){_QUOTED}"),  # "password": "VALUE", or PASSWORD 'VALUE'
    # get("PASSWORD", "VALUE"), ["--password", "VALUE"], {default_pass, "VALUE"}
    (r"""(?:(?:get|env|fetch|set|put|define)\w*\(\s*["']|["']--?|\{\s*)$""", rf"{_NEXT_ARGUMENT}{_QUOTED}"),
    (r"^[ \t]*- [\"']?--?$", rf"""["']?\s*\n[ \t]*- ["']?{_BARE}"""),  # `- --password`, and `- VALUE` in the next line
    (r"[(\[{][^)\]}]*$", rf"{_ASSIGNMENT}(?!{_COLLECTION}){_BARE_IN_BRACKETS}"),  # {user: app, password: VALUE}
    ("", rf"{_ASSIGNMENT}(?!{_COLLECTION}){_BARE}"),  # password=VALUE;user=app
    (r"(?:(?<![\w-])--?|\blogin \S+ +)$", r"""[ \t]+(?P<value>[^\s"'-][^\s"']*)"""),  # --password VALUE
    (r"^[ \t]*(?:ENV |ARG |set \$?)?$", rf"""[ \t]+(?P<value>[^\s"'#{{=:]\S*?){_LINE_END}"""),  # requirepass VALUE
)
_LOOSE_SYNTAXES = (
    # These also fit text that merely mentions a key.
    rf"{_NEXT_ARGUMENT}{_QUOTED}",  # ("password", "VALUE")
    rf"\(\s*{_QUOTED}\s*\)",  # setPassword("VALUE")
    rf"""[ \t]+(?:\S+[ \t]+)??(?P<value>[^\s"'#{{=:]\S*?){_LINE_END}""",  # stats auth VALUE
    rf"[ \t]+(?![#{{:]){_BARE}",  # with password VALUE on n1
)
_PHRASE = rf"""[ \t]*[=:][ \t]+(?P<value>[^\s"'`$&!|>\[{{]\S*(?: +[^\s#;/=]+){{1,20}}?){_LINE_END}"""
"""A value without quotes that has spaces: `password: TWO WORDS`."""

_WITHOUT_KEY = (
    # kv://app:VALUE@host, even with an unescaped `/` or `@`, but not kv://host:80/me@home
    r"""://[^\s:/"'\[]*:(?!\d+[/,"'])(?P<value>(?:(?!://|",)\S){1,2000}?)"""
    r"""@(?=[\w.:%${}\[\]-]*(?:[/?,;"'][^\s@]*)?(?:\s|$|://))""",
    r"""://[^\s:/"']*:(?P<value>[^\s/"@]+)@""",  # the same, with another `@` later in the word
    r"://(?P<value>[\w-]{16,})@",  # https://VALUE@host
    r"\w:(?P<value>[^\s:]+)@(?:tcp|unix)\(",  # app:VALUE@tcp(host)
    r"""(?<!\S)(?:-u|--user|--auth)[ =]['"]?[a-z][\w.-]*:(?P<value>[^\s'"]+)""",  # --user app:VALUE
    # A single letter means a password only to some programs: mysql -pVALUE, redis-cli -a VALUE, mongosh -p VALUE
    r"\b(?:(?:mysql|mariadb)[\w-]* (?:\S+ ){0,30}?(?-i:-p)|-cli (?:\S+ ){0,30}?-a "
    r"""|(?:mongo(?:sh|dump|restore)?|sshpass|cqlsh) (?:\S+ ){0,30}?(?-i:-p) )['"]?(?P<value>[^\s'"]+)""",
    r"\b(?-i:Bearer|Basic) (?P<value>(?![a-z]+(?:\s|$))[\w.~+/-]{8,}=*)",  # Bearer VALUE
    rf"\bidentified (?:with \S+ )?by[ \t]+{_QUOTED}",  # IDENTIFIED BY 'VALUE'
    r"\b(?:set)?user \S+ (?:on|off|reset) (?:\S+ ){0,8}?>(?P<value>[^\s\"'>/&][^\s\"']*)",  # user app on >VALUE
    r"""\bauth-pass[ \t]+\S+[ \t]+["']?(?P<value>[^\s"'\\]+)""",  # sentinel auth-pass NAME VALUE
    rf"(?:auth|login|credentials)\w{{0,20}} ?=? ?\([^,()\n]{{1,80}}, *{_QUOTED}\)",  # auth=("app", "VALUE")
    rf"(?<!\S)user_(?!(?:name|id|agent|role|group|dir)\b)\w+={_QUOTED}(?![^\s;])",  # user_app="VALUE", in JAAS
    rf"\bset password for \S+ ?= ?(?:password\()?{_QUOTED}",  # SET PASSWORD FOR app = 'VALUE'
    rf"getConnection\([^,()\n]{{1,200}},[^,()\n]{{1,80}}, *{_QUOTED}\)",  # getConnection(url, "app", "VALUE")
    r"""\b(?:user add ['"]?[\w.-]+:|(?:add_user|change_password) \S+ ['"]?)(?P<value>[^\s'"]+)""",  # add_user app VALUE
    r"""\becho ['"]?(?:[\w.-]+:)?(?P<value>[^\s'"]+)['"]? *\|.{0,200}?(?:chpasswd|--password-stdin)""",
    r"""\bsqlplus (?:-\w+ )*['"]?\w+/(?P<value>[^\s'"@]+)""",  # sqlplus app/VALUE@db
    # variable "db_password" { default = "VALUE" }, in Terraform
    rf"""\bvariable "\w*(?:password|secret|token)" *\{{[^{{}}]{{0,400}}?\bdefault *= *{_QUOTED}""",
    rf"""^"[\w.@-]+"[ \t]+{_QUOTED}[ \t\r]*$""",  # "app" "VALUE", in PgBouncer's list of users
    r"^[\w.*/-]+:(?:\d+|\*):(?:\*|[a-z][\w-]*):(?:\*|[a-z][\w-]*):(?P<value>\S+)[ \t\r]*$",  # a line of .pgpass
    r"^[\w.-]+:(?P<value>\$\w+\$\S{16,})",  # a line of .htpasswd
)
_HINT = r"pass|pw|psk|secret|cred|cookie|community|token|key|auth|encrypt|salt|seed|licen|jwt|hmac"
_HINT_WITHOUT_KEY = (
    r"""@|-[upa]|bearer|basic|identified|user|login|cred|auth|passw|connection|sqlplus|variable|^"|:[\d*]+:|:\$"""
)


class Credential(NamedTuple):
    """A password or the like at `start` in a text.

    `name` is what the text calls it, such as `db.password`, and `key` is the telling part of the name. If the
    credential `is_doubtful`, then its key or its syntax has other uses too, and only its look can tell.
    """

    start: int
    text: str
    key: str = "password"
    name: str = "password"
    is_doubtful: bool = False

    @property
    def end(self) -> int:
        return self.start + len(self.text)


def find_credentials(text: str) -> list[Credential]:
    """Return the credentials in URLs, options, configuration files and programs, from left to right. O(n)."""
    lower_case = text.lower()
    by_start: dict[int, Credential] = {}
    phrases = []
    if re.search(_HINT_WITHOUT_KEY, lower_case, re.MULTILINE):  # most lines of a log are spared the slow search
        for pattern in _WITHOUT_KEY:
            for match in re.finditer(pattern, text, _FLAGS):
                by_start.setdefault(match.start("value"), Credential(match.start("value"), match["value"]))
    if re.search(_HINT, lower_case):
        for key in re.finditer(_KEY, text, _FLAGS):
            for credential in _read_values(text, key):
                if " " in credential.text and credential.start in by_start:
                    phrases.append(credential)
                elif credential.text:
                    by_start.setdefault(credential.start, credential)
    return sorted({*by_start.values(), *phrases})


def _read_values(text: str, key: re.Match[str]) -> Iterator[Credential]:
    """Yield the values that the text gives to a key."""
    line = text[max(0, key.start() - _MAX_CONTEXT_LENGTH) : key.start()].rpartition("\n")[2]
    before = line.rstrip(_NAME_CHARACTERS)
    stem = line[len(before) :]
    before += stem[: len(stem) - len(stem.lstrip("-"))]  # the dashes of an option
    name = line[len(before) :] + key[0]
    is_ambiguous = bool(key["ambiguous"] or key["suffix"])

    def describe(match: re.Match[str], *, is_doubtful: bool = False) -> Credential:
        word = key["key"] or key["ambiguous"]
        return Credential(match.start("value"), match["value"], word, name, is_ambiguous or is_doubtful)

    def match_after(pattern: str) -> re.Match[str] | None:
        return re.compile(pattern, _FLAGS).match(text, key.end())

    for preceding, following in _SYNTAXES:
        if re.search(preceding, before, _FLAGS) and (match := match_after(following)):
            phrase = None if before.strip(" \t-") else match_after(_PHRASE)
            # The further words may also be a remark.
            yield describe(match, is_doubtful=phrase is not None)
            if phrase:
                yield describe(phrase)
            return
    if assignment := match_after(rf"{_ASSIGNMENT}|[ \t]+(?=\{{)"):
        # Compose and Kubernetes list only the names of secrets under `secrets`.
        has_names = name.lower() == "secrets"
        for match, is_entry in _read_collection(text, assignment.end(), indent=len(before)):
            yield describe(match, is_doubtful=is_entry or has_names)
        return
    is_setter = re.match(r"(?:set|with)[A-Z_]", name.rpartition(".")[2]) is not None
    for pattern in _LOOSE_SYNTAXES:
        if match := match_after(pattern):
            yield describe(match, is_doubtful=not is_setter)


def _read_collection(text: str, start: int, indent: int) -> Iterator[tuple[re.Match[str], bool]]:
    """Yield the values in the brackets at `start`, or else in the lines that are indented below it.

    With each value, yield whether it has a key of its own, as in `tokens { agent = "VALUE" }`.
    """
    if text.startswith(("[", "{"), start):
        extent = r".[^\]}]*"
    else:
        extent = rf"(?:[|>][+-]?)?[ \t\r]*(?:\n(?:[ \t]{{{indent + 1},}}|[ \t]{{{indent}}}- ).*)+"
    collection = re.compile(extent).match(text, start, start + _MAX_BLOCK_LENGTH)
    if collection is None:
        return
    item = r"""(?:[\[{,]\s*|\n[ \t]*(?:- +)?)(?P<own_key>["']?[\w.-]+["']?[ \t]*(?:=|:(?=[\s"']))[ \t]*)?"""
    for value in (_QUOTED, r"""(?P<value>[^\s"'#,\[{-][^\s,]*)(?<!:)(?=[ \t\r]*(?:[,#\n]|\Z))"""):
        for match in re.compile(item + value).finditer(text, start, collection.end()):
            yield match, match["own_key"] is not None
