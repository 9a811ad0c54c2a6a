# Copies the jars of one Kafka release into lib-VERSION, once.
set -eu
[ -d "lib-$1" ] && exit
if ! command -v mvn >/dev/null; then
    echo "Kafka's jars are fetched with Maven; install it with: apt install maven"
    exit 1
fi
echo "fetching Kafka $1"
project=$(mktemp -d fetch.XXXXXX)
trap 'rm -r "$project"' EXIT
cat >"$project/pom.xml" <<END
<project><modelVersion>4.0.0</modelVersion><groupId>build</groupId><artifactId>build</artifactId><version>1</version><dependencies>
<dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>$1</version></dependency>
<dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
</dependencies></project>
END
mvn --batch-mode --quiet --file "$project/pom.xml" dependency:copy-dependencies -DoutputDirectory=lib
# Another run may have finished first.
mv -T "$project/lib" "lib-$1" || [ -d "lib-$1" ]
