"""The value of a key that names a secret is found in any syntax, and settings are not."""

import cProfile
import os
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.safety.inventory import Inventory, find_printed_credentials
from splitbrain.harness.safety.matching import Matcher
from splitbrain.harness.safety.secrecy import Secrecy

RANDOM = "Made-up-7391"
WORD = "madeupword"

CONFIGURATIONS = [
    # Inline maps.
    "users = [\n  {user: app, password: %}\n]",
    "users: [{user: app, password: %}, {user: b}]",
    "{password:%,user:app}",
    "db = { user = 'app', password = '%' }",
    '{"db":{"user":"app","password":"%"}}',
    'options = "{\\"password\\": \\"%\\"}"',
    # YAML.
    "users:\n  - password: %\n    name: app",
    "environment:\n  - DB_PASSWORD=%\n",
    "command:\n  - --password\n  - %\n",
    'command: ["kv", "--requirepass", "%"]',
    "passwords:\n  - first-one\n  - %\n",
    "tokens:\n- '%'\n",
    'api_keys: ["other", "%"]',
    "env:\n  - name: DB_PASSWORD\n    value: %\n",
    '[{"name": "DB_PASSWORD", "value": "%"}]',
    "password:\n  %\nuser: app",
    "password: >-\n  %\n",
    "password: &shared %\n",
    "password: !!str %\r\n",
    "password: correct % battery\n",
    "password: ${DB_PASSWORD:-%}",
    "spring.datasource.password=${db.password:%}",
    # INI, properties and the like.
    "password\t=\t%\n",
    "password =%",
    "password= %",
    "password = % ; for the tests",
    "password = %;",
    "db.password:%",
    "DB_PASSWORD_2=%",
    "wsrep_sst_auth=sst:%",
    'wsrep_sst_auth = "sst:%"',
    "primary_conninfo = 'host=db user=app password=%'",
    'secret = """%"""',
    "rpcpass=%",
    "dbPass: %",
    "license_key: %",
    "PASSWORD ?= %",
    # Words without a separator.
    "sentinel auth-pass main %\n",
    "tls-key-file-pass %",
    "    auth_pass %\n",
    "rootpw\t\t%",
    "stats auth admin:%",
    "machine db login app password %",
    "ENV DB_PASSWORD %",
    "-setcookie %",
    'key "zone" { algorithm hmac-sha256; secret "%"; };',
    "ALTER USER app WITH ENCRYPTED PASSWORD '%';",
    "CREATE USER app IDENTIFIED WITH mysql_native_password BY '%';",
    "CHANGE MASTER TO MASTER_USER='app', MASTER_PASSWORD='%';",
    "SET PASSWORD FOR 'app'@'localhost' = '%';",
    "etcdctl user add root:%",
    "rabbitmqctl add_user app %",
    'echo "root:%" | chpasswd',
    "echo % | docker login --password-stdin registry.invalid",
    "sqlplus app/%@db",
    "rocommunity %",
    'variable "db_password" {\n  type = string\n  default = "%"\n}',
    'KafkaServer { PlainLoginModule required user_app="%"; };',
    "mongosh -u app -p % --eval 1",
    # Other languages of configuration.
    '[{rabbit, [{default_pass, <<"%">>}]}].',
    '{:user "app" :password "%"}',
    '<property name="db.password" value="%"/>',
    '<user name="app" password="%"/>',
    '<entry key="password">%</entry>',
    "<password><![CDATA[%]]></password>",
    "<password>\n  %\n</password>",
    'Server {\n  DigestLoginModule required\n  user_super="%";\n};',
    "db:5432:*:app:%\n",
    '"app" "%"\n',
]
PROGRAMS = [
    'os.environ.get("DB_PASSWORD", "%")',
    "os.getenv('DB_PASSWORD', default='%')",
    "os.environ.get('DB_PW') or '%'",
    'process.env.DB_PASSWORD || "%"',
    'env::var("DB_PASSWORD").unwrap_or("%".into())',
    'ENV.fetch("DB_PASSWORD", "%")',
    'parser.add_argument("--password", type=str, default="%")',
    'password: str = "%"',
    'PASSWORD = b"%"',
    'options["password"] = "%"',
    "const token = `%`;",
    'password := "%"',
    'var password string = "%"',
    "['password' => '%']",
    'properties.put("password", "%");',
    'source.setPassword("%");',
    'DriverManager.getConnection(url, "app", "%");',
    'connect("host=db password=%", 5)',
    'client.login("app", "%")',
]
AMBIGUOUS = [
    'encrypt = "%"',
    '{"encrypt": "%"}',
    "[client.admin]\n\tkey = %",
    "secret_key_base: %",
    "PASSWORD_OF_APP=%",
    "auth: %",
    'tokens {\n  agent = "%"\n}',
    "credentials:\n  app: %\n",
    "# requirepass %",
]
SETTINGS = """
# The password must be long. A token expires.
# requirepass foobared
# masterauth <master-password>
password_file = /etc/kv/password
password_encryption = scram-sha-256
authenticator: AllowAllAuthenticator
auth = trust
encrypt = aes-256-gcm
num_tokens: 4096
initial-cluster-token: kv-cluster-2024
token_ttl = 30000
key_buffer_size = 134217728
ssl_key = server.key
key: name
seeds: "10.0.0.1,10.0.0.2"
proxy_pass http://backend;
password: ${DB_PASSWORD}
secret: ${SECRET:?must be set}
passive: standby
secrets:
  - db_password
  - source: other
credentials:
  user: alice
"""
CODE = """
key = "jepsen-0001"
fields = ["user", "password", "host"]
token = tokens[index]
def connect(password=None, token=default_token_2024): pass
print("wrong password", "again")
secret = get_secret("database")
print('write accepted, fencing token=%d'%value[0],flush=True)
log("invalid token: checksum mismatch", "password: incorrect", "lease token=77123", "Unexpected token: EOF_MARKER")
"""


@pytest.fixture(autouse=True, scope="module")
def empty_shell():
    with mock.patch.dict(os.environ, clear=True):
        yield


def read(name, text):
    inventory = Inventory()
    inventory.add_file(name, text)
    return inventory


def assert_covered(name, template, secret):
    text = template.replace("%", secret)
    start = text.index(secret)
    matches = Matcher(read(name, text).select(Secrecy.CERTAIN)).find(text)
    assert [match for match in matches if match.start <= start and start + len(secret) <= match.end]


@pytest.mark.parametrize("secret", [RANDOM, WORD])
@pytest.mark.parametrize("template", CONFIGURATIONS)
def test_a_secret_is_found_in_a_configuration(template, secret):
    assert_covered("kv.conf", template, secret)


@pytest.mark.parametrize("secret", [RANDOM, WORD])
@pytest.mark.parametrize("template", PROGRAMS)
def test_a_secret_is_found_in_a_program(template, secret):
    assert_covered("kv.py", template, secret)


@pytest.mark.parametrize("template", AMBIGUOUS)
def test_the_value_of_an_ambiguous_key_is_a_secret_only_if_it_looks_like_one(template):
    assert_covered("kv.conf", template, RANDOM)
    assert read("kv.conf", template.replace("%", WORD)).values == []


@pytest.mark.parametrize("template", [each for each in CONFIGURATIONS if "battery" not in each])
def test_the_secret_is_known_without_the_punctuation_around_it(template):
    assert RANDOM in [value.text for value in read("kv.conf", template.replace("%", RANDOM)).values]


@given(
    st.sampled_from(["password", "db.passwd", "ADMIN_TOKEN", "clientSecret", "api-key"]),
    st.sampled_from(["{}", '"{}"', "'{}'"]),
    st.builds("".join, st.tuples(st.text(" \t", max_size=2), st.sampled_from("=:"), st.text(" \t", max_size=2))),
    st.sampled_from(["%", '"%"', "'%'"]),
    st.sampled_from(["@", "  @\r\n", "- @", "@ # remark", "{a: 1, @}", "[{@, b: 2}]", "kv(@)", "a\n@;\nb"]),
)
def test_the_parts_of_a_syntax_combine_freely(key, quoted_key, separator, value, surrounding):
    text = surrounding.replace("@", quoted_key.format(key) + separator + value.replace("%", RANDOM))
    assert [value.text for value in read("kv.conf", text).values] == [RANDOM]


def test_a_secret_in_a_string_ends_before_the_code_that_follows():
    assert [value.text for value in read("kv.py", f"connect('password={RANDOM}'+suffix,timeout=1)").values] == [RANDOM]


def test_a_commit_is_no_secret_though_it_looks_random():
    inventory = Inventory()
    inventory.add_variables([("GIT_SHA", "03aeb5174c77fe09"), ("LICENCE", "4c77fe0903aeb517")])
    assert [value.name for value in inventory.values] == ["LICENCE"]


def test_settings_and_ordinary_code_have_no_secret():
    assert (read("kv.conf", SETTINGS).values, read("kv.py", CODE).values) == ([], [])


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (f"INFO connecting with user=app password={WORD} to db", [WORD]),
        (f'{{"level":"info","token":"{RANDOM}"}}', [RANDOM]),
        (f"cannot reach https://app:{WORD}@db/kv", [WORD]),
        (f"FATAL bad password: {RANDOM}", [RANDOM]),
        ("password authentication failed for user app", []),
        ("password: rejected", []),
        (f"got $PASSWORD\npassword={WORD}", [WORD]),
        ("lock granted, token=1234567890 key=Zx81Kq0pLm", []),
        ("compaction pass: 12000 keys", []),
    ],
)
def test_a_log_has_credentials_but_also_keys_and_fencing_tokens(line, expected):
    assert [credential.text for credential in find_printed_credentials(line)] == expected


@pytest.mark.parametrize("source", ["variables", "file"])
def test_the_work_of_collecting_secrets_is_linear(source):
    def count_calls(count):
        secrets = [f"Made-up-{number * 7919:08}" for number in range(count)]
        inventory = Inventory()
        with cProfile.Profile() as profile:
            for _node in range(2):
                if source == "file":
                    inventory.add_file("kv.conf", "".join(f"password = {secret}\n" for secret in secrets))
                else:
                    for secret in secrets:
                        inventory.add_setting("SHARD_NAME", secret)
        assert len(inventory.values) == count
        return sum(entry.callcount for entry in profile.getstats())

    count_calls(1)  # which compiles the patterns
    assert count_calls(240) < 6 * count_calls(60)
