"""Lance on MinIO. It needs `minio` (`minio-server` in conda-forge), and `LIBRARY_PYTHON` with the package `pylance`.

splitbrain campaign --system examples/library/on_s3.py --env local --nodes 3 --nemesis explore
"""

from library import Library

from splitbrain import Helper

USER = "tester"
PASSWORD = "only-for-this-test"

MINIO = Helper(
    ["minio", "server", "--quiet", "--address", ":9000", "data"],
    port=9000,
    setup_commands=[["mkdir", "data/test"]],  # the bucket
    variables={"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": PASSWORD, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"},
)


class LanceTable(Library):
    about = "sets as rows of a Lance table in S3"
    module = "lance_table"
    helpers = {"s3": MINIO}

    def variables(self, node, nodes):
        # With all of these, the library looks for no credentials or region anywhere else.
        access = {"AWS_ACCESS_KEY_ID": USER, "AWS_SECRET_ACCESS_KEY": PASSWORD, "AWS_REGION": "us-east-1"}
        return {**super().variables(node, nodes), **access, "AWS_EC2_METADATA_DISABLED": "true"}
